//! Tests that a configuration file means the same however people and programs write it, or that the error names the line, the key
//! and the fix.

use std::path::Path;

use super::command_test::{read, refusal, serve};
use super::*;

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
        variables: Vec::new(),
        read_file: Box::new(move |_| Ok(file.clone())),
        default_host: Box::new(|| None),
        exists: Box::new(|_| false),
    })
}

fn config(file: &str) -> Config {
    serve(read_bytes(file.as_bytes())).0
}

#[test]
fn a_file_means_the_same_however_it_is_written() {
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
        ("texts without quotes", SAMPLE.replace(['\'', '"'], "")),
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
fn an_ambiguous_value_is_refused_with_its_line_and_the_fix() {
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
        ("http://localhost:2379\n", "localhost:2379\n", ["line 10", "listen-client-urls", "URL scheme must be http"]),
    ] {
        let written = SAMPLE.replacen(from, to, 1);
        let refusal = refusal(read_bytes(written.as_bytes()));
        assert!(parts.iter().all(|part| refusal.contains(part)), "{refusal}");
    }
    let quoted = "discovery-config: {client: {auth: {password: \u{201c}hunter2\u{201d}}}}";
    assert!(!refusal(read_bytes(quoted.as_bytes())).contains("hunter2"));
    let latin = [b"# r\xe9glages\n", SAMPLE.as_bytes()].concat();
    assert_eq!(
        refusal(read_bytes(&latin)),
        "cannot read --config-file f: line 1 isn't UTF-8, but probably Windows-1252: save the file as UTF-8"
    );
}

#[test]
fn a_file_without_settings_is_used_with_a_warning() {
    for nothing in ["", "\u{feff}\r\n", "# name: m1\n", "{}"] {
        let (config, notices) = serve(read_bytes(nothing.as_bytes()));
        assert_eq!(config.name, "default");
        assert!(notices.contains(&Notice::FileEmpty { path: "f".to_owned() }), "{nothing:?}");
    }
}

#[test]
fn a_value_that_yaml_ignores_is_reported() {
    let is_reported = |file: &str| serve(read_bytes(file.as_bytes())).1.contains(&Notice::FileValueLost { line: 2 });
    for (value, expected) in
        [("&abc", true), ("#abc", true), ("'&abc'", false), ("# no token", false), ("&abc\nwal-dir: *abc", false)]
    {
        assert_eq!(is_reported(&format!("name: m1\ninitial-cluster-token: {value}\n")), expected, "{value}");
    }
}

#[test]
fn a_text_is_the_same_in_the_file_and_in_the_flag() {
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
fn a_member_keeps_the_data_folder_that_is_named_after_a_number() {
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
            variables: Vec::new(),
            read_file: Box::new(move |_| Ok(file.as_bytes().to_vec())),
            default_host: Box::new(|| None),
            exists: Box::new(move |path| existing.iter().any(|one| Path::new(one) == path)),
        }));
        assert_eq!(config.data_dir, Path::new(data_dir), "{file:?} {existing:?}");
        let is_warning = |notice: &Notice| matches!(notice, Notice::TypedDataDir { .. });
        assert_eq!(notices.iter().any(is_warning), is_reported, "{file:?} {existing:?}");
    }
}

#[test]
fn durations_may_have_units() {
    for value in ["600000000000", "\"600000000000\"", "6e11", "10m", "'10m0s'"] {
        let config = config(&format!("corrupt-check-time: {value}"));
        assert_eq!(config.corrupt_check_time, Some(std::time::Duration::from_secs(600)), "{value}");
    }
}
