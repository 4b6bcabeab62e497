//! Client certificate authentication with an empty common name (CN), as in a proxy's certificate.

use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::CertSpec;
use quorate_e2e::tls_cluster::TlsCluster;

const COMMANDS: &[&[&str]] = &[
    &["get", "k"],
    &["put", "k", "v"],
    &["del", "k"],
    &["compaction", "1"],
    &["lease", "grant", "60"],
    &["lease", "list"],
    &["lease", "timetolive", "1"],
    &["lease", "revoke", "1"],
    &["member", "list"],
    &["member", "remove", "1"],
    &["endpoint", "status"],
    &["endpoint", "hashkv"],
    &["alarm", "list"],
    &["alarm", "disarm"],
    &["user", "list"],
    &["user", "get", "root"],
    &["user", "add", "another:p"],
    &["role", "get", "root"],
    &["auth", "status"],
];

/// Returns the result of each command: `ok` or the error message.
async fn run_commands(flavour: Flavour) -> Vec<String> {
    let mut secured = TlsCluster::prepare(flavour, 1, &[]).unwrap();
    secured.start().await.unwrap();
    let root = secured.ca.sign("root", &CertSpec::local("root")).unwrap();
    let root = secured.ctl(Flavour::Upstream, Some(&root)).unwrap();
    for arguments in [&["user", "add", "root:r"][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]] {
        root.run(arguments).await.unwrap().success().unwrap();
    }
    let mut responses = Vec::new();
    let certificate = secured.ca.sign("caller", &CertSpec::local("")).unwrap();
    let caller = secured.ctl(Flavour::Upstream, Some(&certificate)).unwrap();
    for arguments in COMMANDS {
        let output = caller.run(arguments).await.unwrap();
        // Skip etcdctl's JSON log lines, which contain timestamps.
        let error = output.stderr.lines().rfind(|line| !line.starts_with('{')).unwrap_or_default();
        let response = if output.code == 0 { "ok" } else { error };
        responses.push(format!("{}: {response}", arguments.join(" ")));
    }
    responses
}

#[tokio::test]
async fn client_cert_without_cn_is_authorized_like_etcd() {
    let expected = run_commands(Flavour::Upstream).await;
    assert!(expected.iter().filter(|line| !line.ends_with("ok")).count() > COMMANDS.len() / 2, "{expected:#?}");
    assert_eq!(run_commands(Flavour::under_test()).await, expected);
}
