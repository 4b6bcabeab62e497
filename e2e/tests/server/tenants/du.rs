//! `du` finds the prefix that fills a database, and gives the same figures for every source.

use std::path::Path;

use etcd_client::{AlarmAction, AlarmType, Client, GetOptions, Permission, Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::contents::DirSnapshot;
use serde_json::Value;

/// 24 old versions of eight keys, and the version and the tombstone of `/gone`.
const HISTORY_BYTES: usize = 24 * 8 * ("/app/jobs/state/0".len() + 1000) + 2 * "/gone".len() + 1;

/// Writes more small keys than fit into one page or batch, and a few keys with a long history.
async fn fill(cluster: &Cluster) -> Client {
    let mut client = cluster.client().await.unwrap();
    client.put("/gone", "compacted", None).await.unwrap();
    let revision = client.put("/gone", "x", None).await.unwrap().header().unwrap().revision();
    client.delete("/gone", None).await.unwrap();
    client.compact(revision, None).await.unwrap();
    for round in 0..25 {
        let small = (0..80).map(|i| TxnOp::put(format!("/app/users/{round}/{i}"), "x", None));
        let large = (0..8).map(|i| TxnOp::put(format!("/app/jobs/state/{i}"), "x".repeat(1000), None));
        client.txn(Txn::new().and_then(small.chain(large).collect::<Vec<_>>())).await.unwrap();
    }
    client
}

fn etcdctl(cluster: &Cluster) -> Ctl {
    Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()[..1]).unwrap()
}

async fn run(tool: &Ctl, arguments: &[&str]) -> String {
    tool.run(arguments).await.unwrap().success().unwrap()
}

async fn du(tool: &Ctl, argument: &str) -> Value {
    serde_json::from_str(&run(tool, &["du", "--write-out=json", argument]).await).unwrap()
}

async fn du_offline(path: &Path) -> Value {
    du(&Ctl::etcdutl(Flavour::Quorate).unwrap(), path.to_str().unwrap()).await
}

async fn assert_matches_ranges(client: &mut Client, report: &Value) {
    let mut nodes = vec![&report["root"]];
    while let Some(node) = nodes.pop() {
        let options = (!node["is_key"].as_bool().unwrap()).then(|| GetOptions::new().with_prefix());
        let range = client.get(node["prefix"].as_str().unwrap(), options).await.unwrap();
        let bytes: usize = range.kvs().iter().map(|pair| pair.key().len() + pair.value().len()).sum();
        assert_eq!(node["keys"], range.count(), "{node}");
        assert_eq!(node["live_bytes"], bytes, "{node}");
        nodes.extend(node["children"].as_array().unwrap());
    }
}

/// Stops the member. Returns the report on its snapshot, which must equal the one on its data directory.
async fn du_of_files(cluster: &mut Cluster) -> Value {
    let snapshot = cluster.dir().join("snapshot.db");
    run(&etcdctl(cluster), &["snapshot", "save", snapshot.to_str().unwrap()]).await;
    cluster.member(0).terminate().await.unwrap();
    let data_dir = cluster.member(0).data_dir();
    let files = DirSnapshot::capture(&data_dir).unwrap();
    let report = du_offline(&snapshot).await;
    assert_eq!(du_offline(&data_dir).await, report);
    assert!(files.changes().unwrap().is_empty());
    report
}

#[tokio::test]
async fn du_names_rewritten_prefix_during_nospace_and_agrees_with_ranges_and_files() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let (mut client, ctl) = (fill(&cluster).await, etcdctl(&cluster));
    client.alarm(AlarmAction::Activate, AlarmType::Nospace, None).await.unwrap();
    assert!(client.put("a", "b", None).await.is_err());

    let text = run(&ctl, &["du"]).await;
    assert!(text.contains("\n/app/jobs/state/ uses 203 kB") && text.contains("etcdctl compaction 29"), "{text}");
    let report = du(&ctl, "").await;
    assert_eq!(report["root"]["history_bytes"], HISTORY_BYTES);
    assert_matches_ranges(&mut client, &report).await;
    assert_matches_ranges(&mut client, &du(&ctl, "/app/users/1").await).await;
    drop(client);
    assert_eq!(du_of_files(&mut cluster).await, report);
}

#[tokio::test]
#[ignore = "needs tools"]
async fn du_of_etcd_has_history_only_from_files() {
    let mut cluster = Cluster::single(Flavour::Upstream).await.unwrap();
    let (mut client, ctl) = (fill(&cluster).await, etcdctl(&cluster));
    let output = ctl.run(&["du"]).await.unwrap();
    assert!(output.stdout.contains("History is unknown") && output.stderr.is_empty(), "{output:?}");
    let scanned = du(&ctl, "").await;
    assert_eq!(scanned["root"].get("history_bytes"), Some(&Value::Null));
    assert_matches_ranges(&mut client, &scanned).await;
    drop(client);
    let report = du_of_files(&mut cluster).await;
    assert_eq!(report["root"]["live_bytes"], scanned["root"]["live_bytes"]);
    assert_eq!(report["root"]["history_bytes"], HISTORY_BYTES);
}

#[tokio::test]
async fn du_counts_only_readable_keys() {
    let cluster = Cluster::builder(Flavour::Quorate, 1).flag("--bcrypt-cost=4").start().await.unwrap();
    let mut client = fill(&cluster).await;
    for name in ["root", "tenant"] {
        client.user_add(name, "secret", None).await.unwrap();
        client.role_add(name).await.unwrap();
        client.user_grant_role(name, name).await.unwrap();
    }
    for permission in [
        Permission::read("/app/users/3/").with_prefix(),
        Permission::read("/app/users/4/1"),
        Permission::write("/app/jobs/").with_prefix(),
    ] {
        client.role_grant_permission("tenant", permission).await.unwrap();
    }
    client.auth_enable().await.unwrap();

    let tenant = etcdctl(&cluster).argument("--user=tenant:secret");
    for (prefix, keys, is_partial) in [("", 81, true), ("/app/users/3/", 80, false), ("/app/users/3/1", 11, false)] {
        let report = du(&tenant, prefix).await;
        assert_eq!(report["root"]["keys"], keys, "{prefix}");
        assert_eq!(report["root"]["history_bytes"], 0, "{prefix}");
        assert_eq!(report["is_partial"], is_partial, "{prefix}");
    }
    for arguments in [["du", "/app/jobs/", "--prefix"], ["du", "--prefix", "/app/jobs/"]] {
        assert!(tenant.run(&arguments).await.unwrap().stderr.contains("permission denied"));
    }
    assert!(etcdctl(&cluster).run(&["du"]).await.unwrap().stderr.contains("user name is empty"));
}

#[tokio::test]
async fn du_needs_no_quorum() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 2).start().await.unwrap();
    let ctl = etcdctl(&cluster);
    run(&ctl, &["put", "key", "value"]).await;
    cluster.member(1).kill().unwrap();
    assert_eq!(du(&ctl, "").await["root"]["live_bytes"], 8);
}
