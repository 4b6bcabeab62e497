//! Runs the same commands against etcd and Quorate. Both must log the messages that alerts and runbooks search for,
//! with the same fields.

use std::collections::BTreeSet;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use serde_json::{Map, Value};

/// etcdctl commands for a single-member cluster. `SNAPSHOT` is a placeholder for an unused path, `MEMBER` for the ID of
/// the added member.
const COMMANDS: [&str; 19] = [
    "put a 1",
    "put a 2",
    "compact 3 --physical",
    "defrag",
    "snapshot save SNAPSHOT",
    "member add new --learner --peer-urls=http://127.0.0.1:1",
    "member update MEMBER --peer-urls=http://127.0.0.1:2",
    "member remove MEMBER",
    "user add ann:secret",
    "role add reader",
    "role grant-permission reader read a b",
    "user grant-role ann reader",
    "user revoke-role ann reader",
    "role revoke-permission reader a b",
    "role delete reader",
    "user delete ann",
    "user add root:secret",
    "auth enable",
    "--user=root:secret auth disable",
];

/// The expected log messages, each with the fields that only etcd logs.
const MESSAGES: [(&str, &[&str]); 32] = [
    ("Running: ", &[]),
    (
        "starting an etcd server",
        &[
            "discovery-cacert",
            "discovery-cert",
            "discovery-dial-timeout",
            "discovery-insecure-skip-tls-verify",
            "discovery-insecure-transport",
            "discovery-keepalive-time",
            "discovery-keepalive-timeout",
            "discovery-key",
            "discovery-request-timeout",
            "discovery-user",
            "go-version",
            "initial-election-tick-advance",
            "max-snapshots",
            "max-wals",
            "v2-deprecation",
        ],
    ),
    ("serving peer traffic", &[]),
    ("now serving peer/client/metrics", &[]),
    ("published local member to cluster through raft", &[]),
    ("ready to serve client requests", &[]),
    ("serving client traffic insecurely; this is strongly discouraged!", &[]),
    ("set initial cluster version", &["cluster-id", "local-member-id"]),
    ("cluster version is updated", &[]),
    ("finished scheduled compaction", &["hash"]),
    ("starting defragment", &[]),
    ("defragmenting", &[]),
    ("finished defragmenting directory", &[]),
    ("finished defragment", &[]),
    ("sending database snapshot to client", &[]),
    ("successfully sent database snapshot to client", &[]),
    ("added member", &[]),
    ("updated member", &[]),
    ("removed member", &[]),
    ("added a user", &[]),
    ("created a role", &[]),
    ("granted/updated a permission to a user", &[]),
    ("granted a role to a user", &[]),
    ("revoked a role from a user", &[]),
    ("revoked a permission on range", &[]),
    ("deleted a role", &[]),
    ("deleted a user", &[]),
    ("enabled authentication", &[]),
    ("disabled authentication", &[]),
    ("closing etcd server", &[]),
    ("closed etcd server", &[]),
    ("leadership transfer finished", &[]),
];

/// Runs the commands and stops the member, then stops the leader of a three-member cluster. Returns the log lines of
/// both.
async fn collect_log_lines(flavour: Flavour) -> Vec<Map<String, Value>> {
    let mut single = Cluster::single(flavour).await.unwrap();
    let ctl = Ctl::etcdctl(Flavour::Upstream, &single.endpoints()).unwrap();
    let snapshot = single.dir().join("snapshot").display().to_string();
    let mut member = String::new();
    for call in COMMANDS {
        let call = call.replace("SNAPSHOT", &snapshot).replace("MEMBER", &member);
        let printed = ctl.run(&call.split(' ').collect::<Vec<_>>()).await.unwrap().success().unwrap();
        if call.starts_with("member add") {
            // The output is `Member <ID> added to cluster <ID>`.
            member = printed.split_whitespace().nth(1).unwrap().to_owned();
        }
    }
    let mut log = stop_and_read_log(&mut single, 0).await;
    let mut cluster = Cluster::builder(flavour, 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    log += &stop_and_read_log(&mut cluster, leader).await;
    log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

async fn stop_and_read_log(cluster: &mut Cluster, at: usize) -> String {
    cluster.member(at).terminate().await.unwrap();
    std::fs::read_to_string(cluster.dir().join(format!("m{at}.log"))).unwrap()
}

#[tokio::test]
async fn log_lines_used_by_alerts_match_etcd() {
    let (theirs, ours) = (collect_log_lines(Flavour::Upstream).await, collect_log_lines(Flavour::Quorate).await);
    let fields = |lines: &[Map<String, Value>], message: &str| -> BTreeSet<String> {
        let line = lines.iter().find(|line| line.get("msg").is_some_and(|text| text == message));
        line.unwrap_or_else(|| panic!("no line {message:?}: {lines:#?}")).keys().cloned().collect()
    };
    for (message, only_theirs) in MESSAGES {
        let missing: Vec<String> = fields(&theirs, message).difference(&fields(&ours, message)).cloned().collect();
        assert_eq!(missing, only_theirs, "{message}");
    }
}
