//! Commands of etcdctl that do the same as a page.

use quorate_client::Credentials;
use quorate_client::globals::Globals;
use quorate_format::secret;

use super::text;

/// Returns a command for a key, or `None` if a shell can't pass the key or etcdctl would take it for a flag.
pub(crate) fn for_key(words: &str, key: &[u8]) -> Option<String> {
    let is_possible = !key.contains(&0) && !key.starts_with(b"-");
    is_possible.then(|| format!("etcdctl {words} {}", quoted(key)))
}

/// Returns a command for a lease. A negative id must not be taken for a flag.
pub(crate) fn for_lease(words: &str, id: i64) -> String {
    let end_of_flags = if id < 0 { " --" } else { "" };
    format!("etcdctl lease {words}{end_of_flags} {}", text::lease_id(id))
}

/// Returns a word for a shell's command line.
fn quoted(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-:@%+=,".contains(byte);
    if !bytes.is_empty() && bytes.iter().all(is_plain) {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(text::is_invisible) => format!("'{}'", text.replace('\'', r"'\''")),
        _ => {
            let escaped: String =
                bytes.iter().flat_map(|byte| std::ascii::escape_default(*byte)).map(char::from).collect();
            format!("$'{escaped}'")
        }
    }
}

/// The flags with which a command reaches the cluster that the console shows. `console.js` adds them when a command is
/// copied: without them, it could change another cluster. Passwords and tokens aren't among them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flags {
    /// Empty for the default endpoint.
    pub endpoints: String,
    pub others: String,
}

impl Flags {
    pub(crate) fn new(globals: &Globals) -> Self {
        let flag = |name: &str, value: &str| format!("--{name}={}", quoted(value.as_bytes()));
        let endpoints = if globals.endpoints == Globals::default().endpoints {
            String::new()
        } else {
            flag("endpoints", &secret::address(&globals.endpoint_list().join(",")))
        };
        let files = [("cacert", &globals.cacert), ("cert", &globals.cert), ("key", &globals.key)];
        let mut others: Vec<String> =
            files.iter().filter_map(|(name, file)| Some(flag(name, file.as_deref()?))).collect();
        if !globals.insecure_transport {
            others.push("--insecure-transport=false".to_owned());
        }
        if globals.insecure_skip_tls_verify {
            others.push("--insecure-skip-tls-verify".to_owned());
        }
        if let Some(Credentials::Password { name, .. }) = Credentials::from_flags(globals) {
            others.push(flag("user", &name));
        }
        Self { endpoints, others: others.join(" ") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_gets_the_same_bytes() {
        assert_eq!(quoted(b"/a/b-1"), "/a/b-1");
        assert_eq!(quoted(b"it's $HOME"), r"'it'\''s $HOME'");
        assert_eq!(quoted(b"a\x01'"), r"$'a\x01\''");
        assert_eq!(quoted(b""), "''");
    }

    /// A shell ends an argument at a zero byte, and would delete the key before it.
    #[test]
    fn a_key_that_would_become_another_one_or_a_flag_has_no_command() {
        assert_eq!(for_key("del", b"/a b").as_deref(), Some("etcdctl del '/a b'"));
        assert_eq!(for_key("del", b"a\0b"), None);
        assert_eq!(for_key("get", b"--endpoints=evil.example"), None);
        assert_eq!(for_lease("revoke", 0x1f), "etcdctl lease revoke 1f");
        assert_eq!(for_lease("revoke", -0x1f), "etcdctl lease revoke -- -1f");
    }

    #[test]
    fn a_copied_command_reaches_the_same_cluster_and_has_no_password() {
        assert_eq!(Flags::new(&Globals::default()), Flags::default());
        let globals = Globals {
            endpoints: vec!["https://a:1".to_owned(), "https://me:hush@b:1".to_owned()],
            cacert: Some("my ca.crt".to_owned()),
            user: "alice:hush".to_owned(),
            ..Globals::default()
        };
        let flags = Flags::new(&globals);
        // etcdctl doesn't use the users in URLs.
        assert_eq!(flags.endpoints, "--endpoints='https://a:1,https://***@b:1'");
        assert_eq!(flags.others, "--cacert='my ca.crt' --user=alice");
    }
}
