//! Redacts secrets in settings and URLs, for logs, errors and reports.
//!
//! The name of a flag or environment variable determines whether its value is secret. In URLs, the userinfo is
//! redacted.

use std::io::{self, Write};

/// Placeholder for a redacted secret.
pub const HIDDEN: &str = "***";

/// Substrings that mark a setting's name as secret. Misspelt settings are logged too, so `passw` covers `password` and
/// `passwd`.
const SECRET_NAME_PARTS: [&str; 5] = ["credential", "passphrase", "passw", "secret", "token"];
/// Flags that match [`SECRET_NAME_PARTS`] but aren't secret. etcd logs them too.
const NON_SECRET_FLAGS: [&str; 4] = ["auth-token", "auth-token-ttl", "discovery-token", "initial-cluster-token"];

/// Returns whether the whole value of the flag, variable or field with this name is secret.
pub fn is_secret(name: &str) -> bool {
    let flag = flag_name(name);
    SECRET_NAME_PARTS.iter().any(|part| flag.contains(part)) && !NON_SECRET_FLAGS.contains(&flag.as_str())
}

/// Returns whether this setting holds a user name, which may be given as `NAME:PASSWORD`.
fn is_user(name: &str) -> bool {
    flag_name(name).contains("user")
}

/// Normalizes a setting's name: `ETCD_DISCOVERY_USER` becomes `discovery-user`.
fn flag_name(name: &str) -> String {
    let name = name.to_ascii_lowercase().replace('_', "-");
    name.trim_start_matches('-').trim_start_matches("etcd-").to_owned()
}

/// Redacts the value of a flag or environment variable.
pub fn setting(name: &str, value: &str) -> String {
    match value.split_once(':') {
        _ if value.is_empty() => String::new(),
        _ if is_secret(name) => HIDDEN.to_owned(),
        Some((user, _)) if is_user(name) => format!("{user}:{HIDDEN}"),
        _ => address(value),
    }
}

/// Redacts a command line. Handles both `--flag=value` and `--flag value`.
pub fn arguments(arguments: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    let mut flag = String::new();
    let mut redacted = Vec::new();
    for argument in arguments {
        let (argument, before) = (argument.as_ref(), std::mem::take(&mut flag));
        let is_value = !argument.starts_with('-') || is_secret(&before) || is_user(&before);
        redacted.push(match argument.split_once('=') {
            _ if is_value => setting(&before, argument),
            Some((name, value)) => format!("{name}={}", setting(name, value)),
            None => {
                argument.clone_into(&mut flag);
                argument.to_owned()
            }
        });
    }
    redacted
}

/// Redacts the userinfo in an address or a list of addresses. Schemes are optional.
pub fn address(value: &str) -> String {
    let first = value.split("://").next().unwrap_or(value);
    let user = userinfo_len(first);
    // In an address without a scheme, redact the part before `@` only if it looks like `user:password`. Harmless
    // values, such as member names, may contain an `@` too.
    if first[..user].contains(':') {
        return format!("{HIDDEN}{}", redact_userinfo(&value[user..], |_| false));
    }
    redact_userinfo(value, |_| false)
}

/// Redacts the userinfo of all URLs in a string.
pub fn urls(text: &str) -> String {
    redact_userinfo(text, |c| c.is_whitespace() || c == '"')
}

/// Redacts the userinfo after each `://`. A URL ends at a character for which `ends` is true.
fn redact_userinfo(text: &str, ends: fn(char) -> bool) -> String {
    let mut parts = text.split("://").peekable();
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    while let Some(part) = parts.next() {
        let address = part.split(ends).next().unwrap_or(part);
        let is_before_another = address.len() == part.len() && parts.peek().is_some();
        let user = userinfo_len(if is_before_another { strip_next_item(address) } else { address });
        redacted.push_str("://");
        redacted.push_str(if user > 0 { HIDDEN } else { "" });
        redacted.push_str(&part[user..]);
    }
    redacted
}

/// Cuts an address in a `NAME=URL,NAME=URL` list at the comma before the next item: `a:1,etcd@b=http` becomes `a:1`.
/// Otherwise, an `@` in the next member's name would be mistaken for the end of a password.
fn strip_next_item(address: &str) -> &str {
    match address.rsplit_once(',') {
        Some((address, next)) if !next.contains([':', ';', '/', '?', '#']) => address,
        _ => address,
    }
}

/// Returns the length of the userinfo before the host. A password may contain unescaped characters such as `/` and `@`.
fn userinfo_len(address: &str) -> usize {
    let Some(end) = address.rfind('@') else { return 0 };
    let start = address.split(['/', '?', '#']).next().unwrap_or(address);
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    // If the address begins with the host, the `@` is a part of the path.
    let is_host = !start.contains('@') && start.rsplit_once(':').is_none_or(|(_, port)| is_port(port));
    if is_host { 0 } else { end }
}

/// A log writer that redacts the userinfo in URLs. Each write must consist of whole lines.
pub struct Lines<W>(pub W);

impl<W: Write> Write for Lines<W> {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.0.write_all(urls(&String::from_utf8_lossy(lines)).as_bytes())?;
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_redacted_by_name() {
        for (name, value, expected) in [
            ("ETCD_DISCOVERY_PASSWORD", "hunter2", "***"),
            ("ETCD_DISCOVERY_PASSWORD", "", ""),
            ("--discovery-passwd", "hunter2", "***"),
            ("ETCDCTL_AUTH_JWT_TOKEN", "hunter2", "***"),
            ("ETCD_DISCOVERY_USER", "me:hunter2", "me:***"),
            ("discovery-user", "me", "me"),
            ("ETCD_INITIAL_CLUSTER_TOKEN", "blue", "blue"),
            ("auth-token", "jwt,priv-key=/key", "jwt,priv-key=/key"),
            ("name", "a@b", "a@b"),
        ] {
            assert_eq!(setting(name, value), expected, "{name}");
        }
    }

    #[test]
    fn userinfo_is_redacted_in_address_lists() {
        for (value, expected) in [
            ("http://me:hunter2@proxy:3128", "http://***@proxy:3128"),
            ("http://a:1,https://me:hunter 2@b:2", "http://a:1,https://***@b:2"),
            ("me:hunter2@a:1,http://b:2", "***@a:1,http://b:2"),
            ("a=http://me:hunter2@a:1,b=http://b:1", "a=http://***@a:1,b=http://b:1"),
            ("etcd@a=http://a:1,etcd@b=http://me:hunter,2@b:1", "etcd@a=http://a:1,etcd@b=http://***@b:1"),
            ("http://me:hunter,2@a:1,etcd@b=http://b:1", "http://***@a:1,etcd@b=http://b:1"),
            ("http://me:hunter,2@a/?to=http://b", "http://***@a/?to=http://b"),
            ("unix:///run/etcd@1.sock", "unix:///run/etcd@1.sock"),
        ] {
            assert_eq!(address(value), expected);
        }
    }

    #[test]
    fn only_url_userinfo_is_redacted_in_log_lines() {
        for (text, expected) in [
            ("proxy http://me:hunter2@proxy.test:3128/x is away", "proxy http://***@proxy.test:3128/x is away"),
            ("http://me:hun/ter@2@a.test/", "http://***@a.test/"),
            ("\"https://a.test:2379\", https://b@c", "\"https://a.test:2379\", https://***@c"),
            ("{\"url\":\"http://me:hunter2@a.test\",\"by\":\"b@c\"}", "{\"url\":\"http://***@a.test\",\"by\":\"b@c\"}"),
            ("docker-pullable://a.test/etcd@sha256:1", "docker-pullable://a.test/etcd@sha256:1"),
            ("see https://a.test or mail me@a.test", "see https://a.test or mail me@a.test"),
        ] {
            assert_eq!(urls(text), expected);
            let mut written = Vec::new();
            Lines(&mut written).write_all(text.as_bytes()).unwrap();
            assert_eq!(written, expected.as_bytes());
        }
    }

    #[test]
    fn secret_flag_values_are_redacted_in_command_line() {
        for (line, expected) in [
            ("etcd --name=a@b --debug", "etcd --name=a@b --debug"),
            ("etcd --discovery-password=hunter2 --debug", "etcd --discovery-password=*** --debug"),
            ("etcd -discovery-password -hunter2 -debug", "etcd -discovery-password *** -debug"),
            ("etcd --discovery-user me:hunter2", "etcd --discovery-user me:***"),
            ("etcd --discovery-proxy http://me:hunter2@a", "etcd --discovery-proxy http://***@a"),
        ] {
            assert_eq!(arguments(line.split(' ')).join(" "), expected);
        }
    }
}
