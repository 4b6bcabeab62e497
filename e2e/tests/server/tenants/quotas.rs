//! Prefix quotas, and the policy across restores.

use std::path::Path;

use etcd_client::{Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::cluster::Cluster;
use serde_json::{Value, json};

use super::leaks;

const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// Runs etcdctl against one member.
pub struct Etcdctl(Ctl);

impl Etcdctl {
    pub fn new(cluster: &Cluster, at: usize) -> Self {
        Self(Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()[at..=at]).unwrap().argument("--command-timeout=30s"))
    }

    /// The password is the user's name.
    pub fn user(&self, name: &str) -> Self {
        Self(self.0.clone().argument(format!("--user={name}:{name}")))
    }

    pub async fn run(&self, line: &str) -> Output {
        self.0.run(&line.split(' ').collect::<Vec<_>>()).await.unwrap()
    }

    pub async fn ok(&self, line: &str) -> String {
        self.run(line).await.success().unwrap()
    }

    pub async fn fails(&self, line: &str, reason: &str) {
        let output = self.run(line).await;
        assert!(output.code != 0 && output.stderr.contains(reason), "{line}: {output:?}");
    }

    pub async fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -w json")).await).unwrap()
    }
}

#[tokio::test]
async fn quota_stops_only_its_prefix_and_changes_while_a_member_is_down() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let (follower, down) = ((leader + 1) % 3, (leader + 2) % 3);
    let ctl = Etcdctl::new(&cluster, follower);
    ctl.ok("quota set /a/ --max-keys 1 --max-bytes 1Ki").await;
    ctl.ok("put /a/1 x").await;
    for at in 0..3 {
        Etcdctl::new(&cluster, at).fails("put /a/2 x", NO_SPACE).await;
    }
    ctl.fails("put /a/2 x", r#"Cause: the quota for "/a/" has max-keys 1"#).await;
    let (_, metrics) = cluster.members()[follower].get("/metrics").await.unwrap();
    assert!(!metrics.contains("/a/"), "anybody can read the metrics");
    for (name, value) in [("rule_refusals_total", 2), ("quota_usage", 1), ("quota_maximum", 1)] {
        assert!(
            metrics.contains(&format!(r#"quorate_{name}{{subject="quota-1",maximum="max-keys"}} {value}"#)),
            "{name}"
        );
    }
    ctl.ok("put /b/1 x").await;
    assert_eq!(ctl.ok("alarm list").await, "");
    cluster.member(follower).running().unwrap().wait_for_log("prefix quota exceeded").await.unwrap();
    cluster.check_hashes_match().await.unwrap();

    cluster.member(down).terminate().await.unwrap();
    let quota = &ctl.json("quota set /a/ --max-keys none").await[0];
    assert_eq!(json!([quota["max_keys"], quota["max_bytes"], quota["bytes"]]), json!([null, 1024, 5]));
    ctl.ok("put /a/2 x").await;
    ctl.ok("quota delete /a/").await;
    ctl.ok("quota set /a/ --max-keys 1").await;
}

#[tokio::test]
async fn concurrent_sets_through_all_members_take_effect() {
    let cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let flags = ["max-keys", "max-bytes", "max-history-bytes"];
    for prefix in 0..10 {
        let set = async |at| Etcdctl::new(&cluster, at).ok(&format!("quota set {prefix} --{} 9", flags[at])).await;
        futures::future::join_all((0..3).map(set)).await;
    }
    let list = Etcdctl::new(&cluster, 0).ok("quota list").await;
    assert!(list.lines().count() == 11 && !list.contains("none"), "{list}");
}

#[tokio::test]
async fn rule_and_compactor_need_only_a_quorum() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    cluster.transfer_leadership(0).await.unwrap();
    cluster.member(2).kill().unwrap();
    let (ctl, mut client) = (Etcdctl::new(&cluster, 0), cluster.members()[1].client().await.unwrap());
    let put = |key| TxnOp::put(key, "22", None);
    for maximum in ["history", "db"] {
        ctl.ok(&format!("quota set c --max-keys 0 --max-{maximum}-bytes 0")).await;
        client.txn(Txn::new().and_then([put("compact_rev_key"), put("c/compact_rev_key")])).await.unwrap();
        client.txn(Txn::new().and_then([put("compact_rev_key"), put("c")])).await.unwrap_err();
    }
    cluster.launch(2).unwrap();
    cluster.member(2).ready().await.unwrap();
    cluster.check_hashes_match().await.unwrap();
}

#[tokio::test]
async fn tenant_sees_only_its_own_rules_and_changes_none() {
    let cluster = Cluster::builder(Flavour::Quorate, 1).flag("--bcrypt-cost=4").start().await.unwrap();
    let ctl = Etcdctl::new(&cluster, 0);
    for line in [
        "quota set /a/ --max-keys 1",
        "quota set /b/ --max-keys 2",
        "limit set a --reads-per-second 100",
        "limit set b --reads-per-second 200",
        "user add a:a",
        "role add a",
        "role grant-permission a read /a/ --prefix",
        "user grant-role a a",
        "user add root:root",
        "auth enable",
    ] {
        ctl.ok(line).await;
    }
    for (user, has_note) in [("a", false), ("b", true)] {
        let output = ctl.0.run(&["--user=root:root", "limit", "set", user, "--writes-per-second=100"]).await.unwrap();
        assert_eq!(output.stderr.contains("there is no user"), has_note, "{output:?}");
    }
    for kind in ["quota", "limit"] {
        let all = ctl.json(&format!("--user root:root {kind} list")).await;
        assert_eq!(ctl.json(&format!("--user a:a {kind} list")).await, json!([all[0]]));
    }
    ctl.fails("quota list", "user name is empty").await;
    ctl.fails("--user a:a quota delete /a/", "permission denied").await;
    ctl.ok("--user root:root quota delete /b/").await;
}

async fn restore(flavour: Flavour, snapshot: &Path) -> Cluster {
    let mut cluster = Cluster::builder(flavour, 1).prepare().unwrap();
    let member = &cluster.members()[0];
    let arguments = [
        "snapshot",
        "restore",
        snapshot.to_str().unwrap(),
        &format!("--data-dir={}", member.data_dir().display()),
        &format!("--name={}", member.name()),
        &format!("--initial-advertise-peer-urls={}", member.peer_url()),
        &format!("--initial-cluster={}", cluster.initial_cluster()),
    ];
    Ctl::etcdutl(flavour).unwrap().run(&arguments).await.unwrap().success().unwrap();
    cluster.launch_all().await.unwrap();
    cluster
}

#[tokio::test]
async fn restore_keeps_rules_unless_etcd_runs_on_the_data() {
    let source = Cluster::single(Flavour::Quorate).await.unwrap();
    let (ctl, snapshot) = (Etcdctl::new(&source, 0), source.dir().join("snapshot.db"));
    ctl.ok("put /a/1 x").await;
    let rules = [
        ("quota list", ctl.json("quota set /a/ --max-keys 1").await),
        ("limit list", ctl.json("limit set a --writes-per-second 5 --max-leases 2").await),
        ("leader-priority list", ctl.json(&format!("leader-priority set {} 2", source.members()[0].name())).await),
    ];
    ctl.0.run(&["snapshot", "save", snapshot.to_str().unwrap()]).await.unwrap().success().unwrap();

    let (quorate, mut etcd) = tokio::join!(restore(Flavour::Quorate, &snapshot), restore(Flavour::Upstream, &snapshot));
    let ctl = Etcdctl::new(&quorate, 0);
    for (list, rule) in rules {
        assert_eq!(ctl.json(list).await, rule);
    }
    ctl.fails("put /a/2 x", NO_SPACE).await;

    let ctl = Etcdctl::new(&etcd, 0);
    ctl.fails("quota list", "Quorate").await;
    ctl.ok("put /a/2 x").await;
    etcd.member(0).kill().unwrap();
    etcd.member(0).set_flavour(Flavour::Quorate);
    etcd.launch_all().await.unwrap();
    assert_eq!(ctl.json("quota list").await, json!([]));
    assert_eq!(ctl.json("get /a/ --prefix").await["count"], 2);
}

/// Some restore tools would keep an owner and others drop it, so the restored members would count differently.
#[tokio::test]
async fn saved_snapshot_has_leases_without_their_owners() {
    let (source, root) = leaks::start(1).await;
    let snapshot = source.dir().join("snapshot.db");
    root.ok("limit set a --max-leases 1").await;
    let grant_last_lease = async |cluster: &Cluster| {
        let tenant = Etcdctl::new(cluster, 0).user("a");
        tenant.ok("lease grant 600").await;
        tenant.fails("lease grant 600", "max-leases 1").await;
    };
    grant_last_lease(&source).await;
    root.0.run(&["snapshot", "save", snapshot.to_str().unwrap()]).await.unwrap().success().unwrap();

    let restored = restore(Flavour::Quorate, &snapshot).await;
    assert_eq!(Etcdctl::new(&restored, 0).user("root").ok("lease list").await, root.ok("lease list").await);
    grant_last_lease(&restored).await;
}
