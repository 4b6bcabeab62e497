//! Runs the same commands against etcd and Quorate. Both must log the messages that alerts and runbooks search for,
//! with the same fields.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};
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
    read_log(cluster, at)
}

fn read_log(cluster: &Cluster, at: usize) -> String {
    std::fs::read_to_string(cluster.dir().join(format!("m{at}.log"))).unwrap()
}

/// Waits until a member logs a line that contains all `parts`, after the first `offset` bytes of its log.
async fn wait_for_line(cluster: &Cluster, at: usize, offset: usize, parts: &[&str]) {
    let check = async || {
        let log = read_log(cluster, at).split_off(offset);
        let is_logged = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        Ok(if is_logged { Check::Ready(()) } else { Check::Pending(log) })
    };
    wait::until(&format!("a log line with {parts:?}"), Duration::from_secs(60), check).await.unwrap();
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

#[tokio::test]
async fn both_survivors_log_killed_leader_as_inactive() {
    for flavour in [Flavour::Upstream, Flavour::Quorate] {
        let mut cluster = Cluster::builder(flavour, 3).start().await.unwrap();
        let leader = cluster.leader().await.unwrap();
        let id = format!("{:x}", cluster.member(leader).id().await.unwrap());
        let survivors = [1, 2].map(|n| (leader + n) % 3).map(|at| (at, read_log(&cluster, at).len()));
        cluster.member(leader).kill().unwrap();
        for (at, offset) in survivors {
            wait_for_line(&cluster, at, offset, &["peer became inactive", &id]).await;
        }
    }
}

/// At each restart, Bitnami's `libetcd.sh` waits without a timeout for a line that shows whether the data directory
/// still belongs to a member.
#[tokio::test]
async fn restarted_member_logs_lines_that_bitnami_waits_for() {
    const CONNECTED: &str = "established TCP streaming connection with remote peer";
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let id = cluster.member(2).id().await.unwrap();
    let offset = stop_and_read_log(&mut cluster, 2).await.len();
    cluster.launch(2).unwrap();
    wait_for_line(&cluster, 2, offset, &[CONNECTED, &format!(r#""local-member-id":"{id:x}","remote-peer-id""#)]).await;

    let offset = stop_and_read_log(&mut cluster, 2).await.len();
    std::fs::remove_dir_all(cluster.member(2).data_dir()).unwrap();
    cluster.member(2).flag("--initial-cluster-token=another");
    // An empty member bootstraps only while no peer lists it.
    (0..2).for_each(|at| cluster.member(at).kill().unwrap());
    cluster.launch(2).unwrap();
    wait_for_line(&cluster, 2, offset, &["starting local member"]).await;
    (0..2).for_each(|at| cluster.launch(at).unwrap());
    wait_for_line(&cluster, 2, offset, &[r#""error":"cluster ID mismatch""#]).await;
    assert!(!read_log(&cluster, 2)[offset..].contains(CONNECTED));
}

#[tokio::test]
async fn member_at_address_of_another_logs_id_mismatch() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    cluster.member(1).terminate().await.unwrap();
    let offset = stop_and_read_log(&mut cluster, 2).await.len();
    let address = cluster.member(1).peer_url();
    cluster.member(2).flag(format!("--listen-peer-urls={address}"));
    cluster.launch(2).unwrap();
    wait_for_line(&cluster, 2, offset, &["ignored streaming request; ID mismatch", "remote-peer-id-header"]).await;
}

#[tokio::test]
async fn quorum_loss_logs_member_names_and_few_campaigns() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let survivor = (cluster.leader().await.unwrap() + 1) % 3;
    // After this write, the survivor has applied the names of all members.
    cluster.member(survivor).client().await.unwrap().put("a", "1", None).await.unwrap();
    let offset = read_log(&cluster, survivor).len();
    let [one, other] = [1, 2].map(|n| {
        let member = cluster.member((survivor + n) % 3);
        member.kill().unwrap();
        member.name().to_owned()
    });
    wait_for_line(&cluster, survivor, offset, &["there is no leader", &one, &other]).await;
    let log = read_log(&cluster, survivor).split_off(offset);
    assert!(log.matches("is starting a new election").count() <= 2, "{log}");
}

#[tokio::test]
async fn first_log_line_and_build_info_name_quorate() {
    let (mut cluster, version) = (Cluster::single(Flavour::Quorate).await.unwrap(), env!("CARGO_PKG_VERSION"));
    let first: Value = serde_json::from_str(read_log(&cluster, 0).lines().next().unwrap()).unwrap();
    assert_eq!([&first["msg"], &first["version"]], ["starting Quorate", version]);
    let (_, metrics) = cluster.member(0).get("/metrics").await.unwrap();
    let build_info = metrics.lines().find(|line| line.starts_with("quorate_build_info{")).unwrap();
    assert!(build_info.contains(&format!("version=\"{version}\"")) && build_info.ends_with("} 1"), "{build_info}");
}
