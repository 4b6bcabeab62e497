//! Builds the equivalent etcdctl commands that pages show.

use quorate_client::Credentials;
use quorate_client::globals::Globals;
use quorate_format::secret;

use super::text;

/// Returns a command for a key, or `None` if a shell can't pass the key or etcdctl would parse it as a flag.
pub(crate) fn for_key(subcommand: &str, key: &[u8]) -> Option<String> {
    let is_possible = !key.contains(&0) && !key.starts_with(b"-");
    is_possible.then(|| format!("etcdctl {subcommand} {}", shell_quote(key)))
}

/// Returns a command for a lease, with `--` before a negative ID so that it isn't parsed as a flag.
pub(crate) fn for_lease(subcommand: &str, id: i64) -> String {
    let end_of_flags = if id < 0 { " --" } else { "" };
    format!("etcdctl lease {subcommand}{end_of_flags} {}", text::lease_id(id))
}

/// Returns a command with the flags that have a value, or `None` if a shell can't pass one.
pub(crate) fn with_flags(command: &str, flags: &[(&str, &[u8])]) -> Option<String> {
    let mut given = flags.iter().filter(|(_, value)| !value.is_empty());
    given.try_fold(command.to_owned(), |line, (name, value)| {
        (!value.contains(&0)).then(|| format!("{line} --{name}={}", shell_quote(value)))
    })
}

/// Returns the command that restores a prefix from a backup. Revision 0 leaves the time to the user.
pub(crate) fn undo(prefix: &[u8], revision: i64, until: Option<i64>) -> Option<String> {
    let (flag, at) = if revision > 0 { ("at-revision", revision.to_string()) } else { ("at", "TIME".to_owned()) };
    let prefix = if prefix.is_empty() { &b"PREFIX"[..] } else { prefix };
    let until = until.map(|until| until.to_string()).unwrap_or_default();
    with_flags(
        "quorate-backup undo --store=URL",
        &[("prefix", prefix), (flag, at.as_bytes()), ("until-revision", until.as_bytes())],
    )
}

/// Quotes `bytes` as one shell word.
fn shell_quote(bytes: &[u8]) -> String {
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

/// The etcdctl flags that the console connects with, without passwords and tokens. When the user copies an example
/// command from a page, `console.js` adds these flags, so that the command runs against the same cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConnectionFlags {
    /// Empty for the default endpoint.
    pub endpoints: String,
    pub others: String,
}

impl ConnectionFlags {
    pub(crate) fn new(globals: &Globals) -> Self {
        let flag = |name: &str, value: &str| format!("--{name}={}", shell_quote(value.as_bytes()));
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
    fn shell_quoting_preserves_bytes() {
        assert_eq!(shell_quote(b"/a/b-1"), "/a/b-1");
        assert_eq!(shell_quote(b"it's $HOME"), r"'it'\''s $HOME'");
        assert_eq!(shell_quote(b"a\x01'"), r"$'a\x01\''");
        assert_eq!(shell_quote(b""), "''");
    }

    /// A shell truncates an argument at a NUL byte, so the command would delete a different key.
    #[test]
    fn no_command_for_key_with_nul_or_leading_dash() {
        assert_eq!(for_key("del", b"/a b").as_deref(), Some("etcdctl del '/a b'"));
        assert_eq!(for_key("del", b"a\0b"), None);
        assert_eq!(for_key("get", b"--endpoints=evil.example"), None);
        assert_eq!(for_lease("revoke", 0x1f), "etcdctl lease revoke 000000000000001f");
        assert_eq!(for_lease("revoke", -0x1f), "etcdctl lease revoke -- -00000000000001f");
    }

    #[test]
    fn connection_flags_omit_passwords() {
        assert_eq!(ConnectionFlags::new(&Globals::default()), ConnectionFlags::default());
        let globals = Globals {
            endpoints: vec!["https://a:1".to_owned(), "https://me:hush@b:1".to_owned()],
            cacert: Some("my ca.crt".to_owned()),
            user: "alice:hush".to_owned(),
            ..Globals::default()
        };
        let flags = ConnectionFlags::new(&globals);
        // Redacting is harmless: etcdctl ignores credentials in URLs.
        assert_eq!(flags.endpoints, "--endpoints='https://a:1,https://***@b:1'");
        assert_eq!(flags.others, "--cacert='my ca.crt' --user=alice");
    }
}
