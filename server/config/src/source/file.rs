//! `--config-file`: a YAML or JSON file that replaces all flags and environment variables.
//!
//! Keys are flag names, with etcd's four exceptions: TLS files are in maps, discovery is a nested object, socket
//! options are a map, and durations may be numbers of nanoseconds. A value means the same as that of the flag, with or
//! without quotes. Unknown keys are ignored with a notice, because sample files contain keys that etcd removed long
//! ago. As in etcd, keys are case-insensitive, and the last duplicate wins.

use quorate_format::{secret, text_file};

use super::flag_values::{FlagValues, lookup};
use super::yaml::{self, Entry, Node};
use crate::Error;
use crate::flag::table::{self, Kind};
use crate::flag::value::Value;
use crate::notice::Notice;

/// Flags that aren't top-level keys of the file: they are nested in a section, or can't be set there at all.
const NOT_TOP_LEVEL: &[&str] = &[
    "config-file",
    "version",
    "raft-read-timeout",
    "raft-write-timeout",
    "socket-reuse-port",
    "socket-reuse-address",
    "discovery",
    "discovery-fallback",
    "discovery-proxy",
];

/// Keys of `client-transport-security` and `peer-transport-security`, each with the client flag and the peer flag that
/// it sets.
const TLS: &[(&str, &str, &str)] = &[
    ("cert-file", "cert-file", "peer-cert-file"),
    ("key-file", "key-file", "peer-key-file"),
    ("client-cert-file", "client-cert-file", "peer-client-cert-file"),
    ("client-key-file", "client-key-file", "peer-client-key-file"),
    ("client-cert-auth", "client-cert-auth", "peer-client-cert-auth"),
    ("trusted-ca-file", "trusted-ca-file", "peer-trusted-ca-file"),
    ("auto-tls", "auto-tls", "peer-auto-tls"),
    ("allowed-cn", "client-cert-allowed-cn", "peer-cert-allowed-cn"),
    ("allowed-hostname", "client-cert-allowed-hostname", "peer-cert-allowed-hostname"),
    ("skip-client-san-verification", "", "peer-skip-client-san-verification"),
];

/// Paths in `discovery-config`, each with the flag that it sets.
const DISCOVERY: &[(&str, &str)] = &[
    ("token", "discovery-token"),
    ("client.endpoints", "discovery-endpoints"),
    ("client.dial-timeout", "discovery-dial-timeout"),
    ("client.request-timeout", "discovery-request-timeout"),
    ("client.keepalive-time", "discovery-keepalive-time"),
    ("client.keepalive-timeout", "discovery-keepalive-timeout"),
    ("client.secure.cert", "discovery-cert"),
    ("client.secure.key", "discovery-key"),
    ("client.secure.cacert", "discovery-cacert"),
    ("client.secure.insecure-transport", "discovery-insecure-transport"),
    ("client.secure.insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
    ("client.auth.username", "discovery-user"),
    ("client.auth.password", "discovery-password"),
];

const SOCKET: &[(&str, &str)] = &[("reuse-port", "socket-reuse-port"), ("reuse-address", "socket-reuse-address")];

/// Parses the file. Adds a notice for each ignored key.
pub fn read(path: &str, bytes: &[u8], notices: &mut Vec<Notice>) -> Result<FlagValues, Error> {
    let text = text_file::decode(bytes).map_err(|source| Error::FileText { path: path.to_owned(), source })?;
    let hint = || yaml::syntax_hint(&text).map(|mistake| format!(": {mistake}")).unwrap_or_default();
    let entries = match yaml::parse(&text) {
        Ok(Node::Map(entries)) => entries,
        Ok(Node::Empty) => Vec::new(),
        Ok(_) => return Err(Error::FileShape { path: path.to_owned(), hint: hint() }),
        Err(source) => return Err(Error::FileSyntax { path: path.to_owned(), hint: hint(), source }),
    };
    if entries.is_empty() {
        notices.push(Notice::FileEmpty { path: path.to_owned() });
    }
    notices.extend(yaml::find_lost_values(&text).map(|line| Notice::FileValueLost { line }));
    let mut file = FileReader { path, given: FlagValues::default(), notices };
    file.given.from_file = true;
    file.given.coerced_name = yaml::coerced_name(&text);
    for entry in last_of_each(&entries) {
        file.read_entry(entry)?;
    }
    Ok(file.given)
}

/// Returns the last entry for each key, ignoring case.
fn last_of_each(entries: &[Entry]) -> impl Iterator<Item = &Entry> {
    let is_last =
        move |at: usize, key: &str| !entries[at + 1..].iter().any(|later| later.key.eq_ignore_ascii_case(key));
    entries.iter().enumerate().filter(move |(at, entry)| is_last(*at, &entry.key)).map(|(_, entry)| entry)
}

/// Maps a dotted key path within a section to its flag. An empty name means that the key doesn't apply to this section.
type FlagLookup = dyn Fn(&str) -> Option<&'static str>;

/// Collects the flag values of a configuration file.
struct FileReader<'a> {
    path: &'a str,
    given: FlagValues,
    notices: &'a mut Vec<Notice>,
}

impl FileReader<'_> {
    fn read_entry(&mut self, entry: &Entry) -> Result<(), Error> {
        let key = entry.key.to_ascii_lowercase();
        let key = key.as_str();
        match key {
            "client-transport-security" => {
                self.read_map(key, "", entry, &|sub| TLS.iter().find(|row| row.0 == sub).map(|row| row.1))
            }
            "peer-transport-security" => {
                self.read_map(key, "", entry, &|sub| TLS.iter().find(|row| row.0 == sub).map(|row| row.2))
            }
            "discovery-config" => {
                self.read_map(key, "", entry, &|sub| DISCOVERY.iter().find(|row| row.0 == sub).map(|row| row.1))
            }
            "socket-options" => {
                self.read_map(key, "", entry, &|sub| SOCKET.iter().find(|row| row.0 == sub).map(|row| row.1))
            }
            _ if is_top_level_key(key) => self.insert(key, key, entry),
            _ => {
                self.notices.push(Notice::FileKeyIgnored { key: entry.key.clone() });
                Ok(())
            }
        }
    }

    /// Reads the flags in a nested section of the configuration file. `key` is the section's dotted path for error
    /// messages, such as `discovery-config.client`. `prefix` is that path without its first part, here `client`.
    /// `flag_of` maps such shortened paths to flag names.
    fn read_map(&mut self, key: &str, prefix: &str, entry: &Entry, flag_of: &FlagLookup) -> Result<(), Error> {
        let entries = match &entry.value {
            Node::Map(entries) => entries,
            Node::Empty => return Ok(()),
            Node::Text(text) if text.trim().is_empty() => return Ok(()),
            Node::Text(_) | Node::List(_) => return Err(self.value_error(key, entry, "must be a map".to_owned())),
        };
        for entry in last_of_each(entries) {
            let name = entry.key.to_ascii_lowercase();
            let full = format!("{key}.{name}");
            let path = if prefix.is_empty() { name } else { format!("{prefix}.{name}") };
            match (flag_of(&path), &entry.value) {
                (Some(flag), _) if !flag.is_empty() => self.insert(flag, &full, entry)?,
                (None, Node::Map(_)) => self.read_map(&full, &path, entry, flag_of)?,
                _ => self.notices.push(Notice::FileKeyIgnored { key: full }),
            }
        }
        Ok(())
    }

    fn insert(&mut self, flag: &str, key: &str, entry: &Entry) -> Result<(), Error> {
        let Some((name, kind)) = lookup(flag) else { return Ok(()) };
        if let Some(value) = convert(name, kind, &entry.value).map_err(|reason| self.value_error(key, entry, reason))? {
            self.given.insert(name, value);
            self.given.lines.insert(name, entry.line);
        }
        Ok(())
    }

    fn value_error(&self, key: &str, entry: &Entry, reason: String) -> Error {
        Error::FileValue { key: key.to_owned(), reason }.in_file(self.path, entry.line)
    }
}

/// Returns whether a flag's name is a top-level key of the file.
fn is_top_level_key(key: &str) -> bool {
    lookup(key).is_some()
        && !NOT_TOP_LEVEL.contains(&key)
        && !TLS.iter().any(|(_, client, peer)| *client == key || *peer == key)
        && !DISCOVERY.iter().any(|(_, flag)| *flag == key)
        && !key.ends_with("-crl-file")
}

/// Curly quotes, as inserted by document editors and web pages. YAML treats them as part of the value.
const TYPOGRAPHIC_QUOTES: [char; 5] = ['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}'];

/// Converts a YAML node to a flag value. Returns `None` for an empty node, which counts as unset. The error describes
/// the expected syntax.
fn convert(flag: &str, kind: Kind, node: &Node) -> Result<Option<Value>, String> {
    let text = match node {
        Node::Empty => return Ok(None),
        Node::Text(text) => text.clone(),
        Node::List(items) if matches!(kind, Kind::List | Kind::Urls | Kind::UrlsOrAny) => join(items)?,
        Node::List(_) | Node::Map(_) => return Err("must be a single value".to_owned()),
    };
    let trimmed = text.trim();
    if trimmed.is_empty() {
        return Ok(None);
    }
    if trimmed.starts_with(TYPOGRAPHIC_QUOTES) && trimmed.ends_with(TYPOGRAPHIC_QUOTES) {
        return Err(format!("{:?} is in typographic quotes: use \" or '", secret::setting(flag, &text)));
    }
    let (value, expected) = match kind {
        // Keep strings verbatim, even if they look like numbers.
        Kind::Text => return Ok(Some(Value::Text(text))),
        Kind::List | Kind::Urls | Kind::UrlsOrAny | Kind::Gates => return table::parse(kind, trimmed).map(Some),
        Kind::Choice(choices) => (table::parse(kind, trimmed).ok(), choices.join(" or ")),
        Kind::Bool => (boolean(trimmed), "true or false".to_owned()),
        Kind::Int => (parse_integer(kind, trimmed), "a whole number".to_owned()),
        Kind::Uint => (parse_integer(kind, trimmed), "a whole number of at least 0".to_owned()),
        Kind::Uint32 => (parse_integer(kind, trimmed), format!("a whole number from 0 to {}", u32::MAX)),
        Kind::Duration => (duration(trimmed), "a duration such as 10m, or a number of nanoseconds".to_owned()),
    };
    value.map(Some).ok_or_else(|| format!("{text:?} can't be used: write {expected}"))
}

/// Joins list items with commas, as on the command line.
fn join(items: &[Node]) -> Result<String, String> {
    let strings = items.iter().filter(|item| !matches!(item, Node::Empty)).map(|item| match item {
        Node::Text(text) => Ok(text.as_str()),
        _ => Err("must be a list of strings".to_owned()),
    });
    Ok(strings.collect::<Result<Vec<_>, _>>()?.join(","))
}

/// Parses a boolean in Go flag or YAML 1.1 syntax.
fn boolean(text: &str) -> Option<Value> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" | "yes" | "y" | "on" => Some(Value::Bool(true)),
        "false" | "f" | "0" | "no" | "n" | "off" => Some(Value::Bool(false)),
        _ => None,
    }
}

/// Parses an integer. In YAML, it can also be written as `8e9` or `100.0`.
fn parse_integer(kind: Kind, text: &str) -> Option<Value> {
    let parsed = table::parse(kind, text).ok();
    parsed.or_else(|| {
        let number = text.replace('_', "").parse::<f64>().ok()?;
        let is_whole = number.is_finite() && number.fract() == 0.0;
        is_whole.then(|| table::parse(kind, &format!("{number:.0}")).ok()).flatten()
    })
}

/// Parses a duration. A bare number means nanoseconds, as in etcd.
fn duration(text: &str) -> Option<Value> {
    match parse_integer(Kind::Int, text) {
        Some(Value::Int(nanoseconds)) => Some(Value::Duration(nanoseconds)),
        _ => table::parse(Kind::Duration, text).ok(),
    }
}

/// Tests that formatting differences don't change a file's meaning, and that errors name the line, the key and the fix.
#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::command::tests::{error_line, read, serve};
    use crate::*;

    const SAMPLE: &str = "\
# Settings of the first member.

name: 'm1'
data-dir: /var/lib/etcd
wal-dir:
snapshot-count: 20000
heartbeat-interval: 200
election-timeout: 2000
listen-peer-urls: http://localhost:2380
listen-client-urls: http://localhost:2379
advertise-client-urls: http://localhost:2379
initial-cluster: m1=http://localhost:2380,m2=http://localhost:3380
initial-cluster-token: 'blue'
initial-cluster-state: 'new'
strict-reconfig-check: false
client-transport-security:
  # Certificate for clients.
  cert-file:
  client-cert-auth: false
log-level: warn
auto-compaction-retention: \"1\"
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
]
";

    fn read_bytes(file: &[u8]) -> Command {
        let file = file.to_vec();
        Command::read(&Sources {
            args: vec!["--config-file=f".to_owned()],
            env: Vec::new(),
            read_file: Box::new(move |_| Ok(file.clone())),
            default_host: Box::new(|| None),
            exists: Box::new(|_| false),
        })
    }

    fn config(file: &str) -> Config {
        serve(read_bytes(file.as_bytes())).0
    }

    #[test]
    fn config_file_formatting_and_encoding_do_not_matter() {
        let expected = config(SAMPLE);
        assert_eq!((expected.name.as_str(), expected.snapshot_count), ("m1", 20_000));
        for (change, written) in [
            ("Windows line ends", SAMPLE.replace('\n', "\r\n")),
            ("old Mac line ends", SAMPLE.replace('\n', "\r")),
            ("mixed line ends", SAMPLE.replacen('\n', "\r\n", 9)),
            ("no last line end", SAMPLE.trim_end().to_owned()),
            ("blank lines and spaces", format!("{}\n   \n\n", SAMPLE.replace('\n', "  \n"))),
            ("a comment after a value", SAMPLE.replace("'blue'", "'blue'  # checked")),
            ("comments in other scripts", format!("# Gr\u{f6}\u{df}e \u{8bbe}\u{7f6e} \u{1f642}\n{SAMPLE}")),
            ("a document marker", format!("---\n{SAMPLE}")),
            ("a byte order mark", format!("\u{feff}{SAMPLE}")),
            ("other booleans", SAMPLE.replacen("false", "FALSE", 1).replacen("false", "'no'", 1)),
            ("numbers in quotes", SAMPLE.replace(": 200", ": \"200").replace("00\n", "00\"\n")),
            ("numbers with a point or an exponent", SAMPLE.replace("20000", "2e4").replace(": 200\n", ": 200.0\n")),
            ("unquoted strings", SAMPLE.replace(['\'', '"'], "")),
            ("keys in upper case", SAMPLE.replace("name:", "Name:").replace("cert-auth", "CERT-auth")),
            ("addresses in upper case", SAMPLE.replace("http://localhost:2379", "HTTP://LocalHost:2379")),
            ("a missing value", SAMPLE.replace("'new'", "")),
            ("an empty value", SAMPLE.replace("'new'", "''")),
            (
                "a list with dashes",
                SAMPLE.replace("[\n", "\n").replace("\n]", "").replace("  TLS", "- TLS").replace("6,", "6"),
            ),
        ] {
            assert_ne!(written, SAMPLE, "{change}");
            assert_eq!(config(&written), expected, "{change}");
        }
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let written: Vec<u8> = format!("\u{feff}{SAMPLE}").encode_utf16().flat_map(bytes).collect();
            assert_eq!(serve(read_bytes(&written)).0, expected);
        }
    }

    #[test]
    fn config_file_errors_name_line_and_fix() {
        for (from, to, parts) in [
            ("name: ", "name:\u{a0}", ["line 3", "no-break space", "type a normal space"]),
            ("  client-cert", "\tclient-cert", ["line 19", "tab", "use spaces"]),
            ("# Settings", "```yaml\n# Settings", ["line 1", "code fence", "remove it"]),
            ("'new'", "'NEW'", ["line 14", "initial-cluster-state", "write new or existing"]),
            ("'new'", "'new.'", ["line 14", "initial-cluster-state", "write new or existing"]),
            ("'new'", "'\u{ff4e}\u{ff45}\u{ff57}'", ["line 14", "initial-cluster-state", "write new or existing"]),
            ("'blue'", "\u{201c}blue\u{201d}", ["line 13", "initial-cluster-token", "typographic quotes"]),
            ("'blue'", "*blue", ["line 13", "first character", "put the value in quotes"]),
            ("'blue'", "!blue", ["line 13", "first character", "put the value in quotes"]),
            ("20000", "20,000", ["line 6", "snapshot-count", "write a whole number"]),
            ("warn", "loud", ["line 20", "log-level", "use debug, info"]),
            (": 2000\n", ": 100\n", ["line 8", "election-timeout", "at least as 5 times"]),
            (
                "http://localhost:2379\n",
                "localhost:2379\n",
                ["line 10", "listen-client-urls", "URL scheme must be http"],
            ),
        ] {
            let written = SAMPLE.replacen(from, to, 1);
            let refusal = error_line(read_bytes(written.as_bytes()));
            assert!(parts.iter().all(|part| refusal.contains(part)), "{refusal}");
        }
        let quoted = "discovery-config: {client: {auth: {password: \u{201c}hunter2\u{201d}}}}";
        assert!(!error_line(read_bytes(quoted.as_bytes())).contains("hunter2"));
        let latin = [b"# r\xe9glages\n", SAMPLE.as_bytes()].concat();
        assert_eq!(
            error_line(read_bytes(&latin)),
            "cannot read --config-file f: line 1 isn't valid UTF-8: save the file as UTF-8"
        );
    }

    #[test]
    fn empty_config_file_warns_and_uses_defaults() {
        for nothing in ["", "\u{feff}\r\n", "# name: m1\n", "{}"] {
            let (config, notices) = serve(read_bytes(nothing.as_bytes()));
            assert_eq!(config.name, "default");
            assert!(notices.contains(&Notice::FileEmpty { path: "f".to_owned() }), "{nothing:?}");
        }
    }

    #[test]
    fn value_parsed_as_yaml_anchor_or_comment_warns() {
        let is_reported =
            |file: &str| serve(read_bytes(file.as_bytes())).1.contains(&Notice::FileValueLost { line: 2 });
        for (value, expected) in
            [("&abc", true), ("#abc", true), ("'&abc'", false), ("# no token", false), ("&abc\nwal-dir: *abc", false)]
        {
            assert_eq!(is_reported(&format!("name: m1\ninitial-cluster-token: {value}\n")), expected, "{value}");
        }
    }

    #[test]
    fn numeric_looking_strings_are_kept_verbatim() {
        for text in ["12345e67", "1.10", "0x1F", "010", "1_0", "yes", "+1", "2026-01-01", "\u{2019}s-Hertogenbosch"] {
            let file = format!("name: {text}\ndata-dir: {text}\ninitial-cluster-token: {text}\n");
            let flags = ["name", "data-dir", "initial-cluster-token"].map(|flag| format!("--{flag}={text}"));
            let (by_flag, _) = serve(read(&flags.each_ref().map(String::as_str), &[], &[]));
            assert_eq!(config(&file), by_flag, "{text}");
        }
        let file = "discovery-config: {token: 1.10, client: {endpoints: [a:1], auth: {username: 007, password: 1e3}}}";
        let Some(Discovery::Keys(keys)) = config(file).discovery else { panic!() };
        assert_eq!([keys.token, keys.user, keys.password], ["1.10", "007", "1e3"]);
    }

    #[test]
    fn data_dir_is_found_when_etcd_parsed_member_name_as_number() {
        const DATA: &str = "1.1.etcd/member/wal";
        const CASES: [(&str, &[&str], &str, bool); 8] = [
            ("name: 1.10", &[DATA], "1.1.etcd", true),
            ("name: 1.0", &["1.etcd/member/wal"], "1.etcd", true),
            ("name: 01", &["1.etcd/member/snap/db"], "1.etcd", true),
            ("name: True", &["true.etcd/member/store"], "true.etcd", true),
            ("name: 1.10", &["1.1.etcd/member"], "1.10.etcd", false),
            ("name: 1.10", &[DATA, "1.10.etcd"], "1.10.etcd", false),
            ("name: '1.10'", &[DATA], "1.10.etcd", false),
            ("name: 1.10\ndata-dir: d", &[DATA], "d", false),
        ];
        for (file, existing, data_dir, is_reported) in CASES {
            let (config, notices) = serve(Command::read(&Sources {
                args: vec!["--config-file=f".to_owned()],
                env: Vec::new(),
                read_file: Box::new(move |_| Ok(file.as_bytes().to_vec())),
                default_host: Box::new(|| None),
                exists: Box::new(move |path| existing.iter().any(|one| Path::new(one) == path)),
            }));
            assert_eq!(config.data_dir, Path::new(data_dir), "{file:?} {existing:?}");
            let is_warning = |notice: &Notice| matches!(notice, Notice::CoercedDataDir { .. });
            assert_eq!(notices.iter().any(is_warning), is_reported, "{file:?} {existing:?}");
        }
    }

    #[test]
    fn config_file_durations_accept_units_or_nanoseconds() {
        for value in ["600000000000", "\"600000000000\"", "6e11", "10m", "'10m0s'"] {
            let config = config(&format!("corrupt-check-time: {value}"));
            assert_eq!(config.corrupt_check_time, Some(std::time::Duration::from_secs(600)), "{value}");
        }
    }
}
