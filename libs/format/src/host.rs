//! Lowercases host names in URLs. A member ID is a hash of the member's peer URLs, so two spellings of the same host
//! would otherwise give different IDs.

/// Lowercases the host in a URL authority. Leaves the userinfo, and IPv6 addresses with a zone, unchanged.
pub fn with_lower_case(authority: &str) -> String {
    let (user, address) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    if address.contains('%') { authority.to_owned() } else { format!("{user}{}", address.to_ascii_lowercase()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_lowercased_but_userinfo_and_zone_are_not() {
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
