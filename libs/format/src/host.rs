//! Hosts in URLs. Their names are the same in upper and lower case, but the ids of members are calculated from the URLs' texts.

/// Returns the authority of a URL with its host in lower case. Keeps the case of a user, and of a network interface after a percent sign.
pub fn with_lower_case(authority: &str) -> String {
    let (user, address) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    if address.contains('%') { authority.to_owned() } else { format!("{user}{}", address.to_ascii_lowercase()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_is_the_same_in_any_case() {
        for (authority, expected) in [
            ("M1.Example.COM:2380", "m1.example.com:2380"),
            ("[FE80::A]:1", "[fe80::a]:1"),
            ("[fe80::a%Eth0]:1", "[fe80::a%Eth0]:1"),
            ("Me:Se%C3%A9cret@Host", "Me:Se%C3%A9cret@host"),
        ] {
            assert_eq!(with_lower_case(authority), expected);
        }
    }
}
