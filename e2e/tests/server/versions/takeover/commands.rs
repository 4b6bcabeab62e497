//! Tests what an import keeps and refuses, and the commands that prepare it.

use std::collections::BTreeMap;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::contents::DirSnapshot;
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

use super::{QUORATE, TIMEOUT, etcdctl, retry, select, start, takeover};
use crate::recovery::data_loss::failure_log;

/// Collects the keys in a node of the v2 API.
fn v2_keys(node: &Value, keys: &mut BTreeMap<String, String>) {
    keys.extend(node.get("value").map(|value| (node["key"].to_string(), value.to_string())));
    node["nodes"].as_array().into_iter().flatten().for_each(|child| v2_keys(child, keys));
}

#[tokio::test]
#[ignore = "needs tools"]
async fn v2_keys_are_exported_and_block_import_until_discarded() {
    for (release, snapshot_count) in [("3.4", "--snapshot-count=1000"), ("3.5", "--snapshot-count=9")] {
        let builder = Cluster::builder(Flavour::Upstream, 1).flag("--enable-v2").flag(snapshot_count);
        let mut cluster = builder.prepare().unwrap();
        start(&mut cluster, release).await;
        let address = cluster.members()[0].endpoint().parse().unwrap();
        let requests = "PUT a/config?value=1, PUT a/config?value=2&prevValue=1, PUT a/config?value=3&prevValue=1, \
            PUT a/config/x?value=4, PUT a?value=5, POST queue?value=6, PUT b/c?value=7, DELETE b?dir=true, \
            PUT d/e?value=8, DELETE d?recursive=true, PUT f?value=9&prevExist=true, PUT g?value=%22&ttl=900, \
            PUT g?refresh=true&ttl=800, PUT g?value=0&prevExist=false, DELETE g?prevIndex=1, POST queue?value=10";
        for (method, path) in requests.split(", ").filter_map(|request| request.split_once(' ')) {
            health::send(method, address, &format!("/v2/keys/{path}")).await.unwrap();
        }
        let (mut expected, mut exported) = (BTreeMap::new(), BTreeMap::new());
        let (_, all) = health::get(address, "/v2/keys/?recursive=true").await.unwrap();
        v2_keys(&serde_json::from_str::<Value>(&all).unwrap()["node"], &mut expected);
        etcdctl(cluster.member(0), "put greeting hello").await;
        cluster.kill_all().unwrap();

        let contents = DirSnapshot::capture(&cluster.member(0).data_dir()).unwrap();
        let lines = takeover(cluster.member(0), "export-v2", &[]).await.success().unwrap();
        lines.lines().for_each(|line| v2_keys(&serde_json::from_str(line).unwrap(), &mut exported));
        assert_eq!((exported.len(), exported), (5, expected));
        let check = takeover(cluster.member(0), "check", &[]).await;
        assert!(check.code == 1 && check.stdout.contains("/a/config"), "{check:?}");
        assert_eq!(contents.changes().unwrap(), []);

        select(&mut cluster, QUORATE);
        cluster.launch(0).unwrap();
        assert!(failure_log(&mut cluster, 0).await.lines().last().unwrap().contains("/a/config"));
        assert_eq!(contents.losses().unwrap(), []);
        cluster.member(0).flag("--discard-v2-keys");
        start(&mut cluster, QUORATE).await;
        assert_eq!(etcdctl(cluster.member(0), "get greeting").await, "greeting\nhello\n");
    }
}

/// etcd 3.5.16 saves neither a promotion nor new peer URLs in its database.
#[tokio::test]
#[ignore = "needs tools"]
async fn promotion_peer_urls_and_alarm_of_etcd_3_5_are_imported() {
    let builder = Cluster::builder(Flavour::Upstream, 2).flag("--strict-reconfig-check=false");
    let mut cluster = builder.prepare().unwrap();
    select(&mut cluster, "3.5");
    cluster.launch_first(1).await.unwrap();
    let (mut client, url) = (cluster.member(0).client().await.unwrap(), cluster.member(1).peer_url());
    let options = etcd_client::MemberAddOptions::new().with_is_learner();
    let id = client.member_add([url.clone()], Some(options)).await.unwrap().member().unwrap().id();
    let list = cluster.members().iter().map(|member| member.initial_entry()).collect::<Vec<_>>().join(",");
    cluster.member(1).flag("--initial-cluster-state=existing");
    cluster.member(1).start(&list).unwrap();
    cluster.member(1).ready().await.unwrap();
    retry(Some("can only promote a learner member\""), async || client.member_promote(id).await).await;
    retry(None, async || client.member_update(id, [url.replace("127.0.0.1", "localhost")]).await).await;
    client.alarm(etcd_client::AlarmAction::Activate, etcd_client::AlarmType::Nospace, None).await.unwrap();
    let members = etcdctl(cluster.member(0), "member list").await;
    cluster.kill_all().unwrap();

    select(&mut cluster, QUORATE);
    (0..2).for_each(|at| cluster.member(at).start(&list).unwrap());
    let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()[..1]).unwrap();
    let alarms = async || Ok(Check::from_result(ctl.run(&["alarm", "list"]).await?.success()));
    assert!(wait::until("a quorum", TIMEOUT, alarms).await.unwrap().contains("NOSPACE"));
    assert_eq!(etcdctl(cluster.member(0), "member list").await, members);
}

#[tokio::test]
async fn check_reports_flags_and_ownership_while_etcd_runs() {
    let cluster = Cluster::single(Flavour::Upstream).await.unwrap();
    let member = &cluster.members()[0];
    let report = takeover(member, "check", &["--", "etcd", "--max-wals=3"]).await.success().unwrap();
    for text in ["--max-wals has no effect", "is the only member", "space", "time"] {
        assert!(report.contains(text), "{report}");
    }
    for (flags, reason) in [(["--run-as", "54321"], "user 54321 lacks access"), (["--", "--unknown"], "-unknown")] {
        let output = takeover(member, "check", &flags).await;
        assert!(output.code == 1 && output.stdout.contains(reason), "{output:?}");
    }
}

#[tokio::test]
async fn running_member_is_neither_reverted_nor_restored_from_marker() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let member = &cluster.members()[0];
    let output = takeover(member, "revert", &["--to=3.7"]).await;
    assert!(output.code == 1 && output.stderr.contains("in use"), "{output:?}");
    let marker = member.data_dir().join("member/snap/db").display().to_string();
    for (flavour, reason) in [(Flavour::Quorate, "marker"), (Flavour::Upstream, "invalid database")] {
        let target = format!("--data-dir={}", cluster.dir().join(flavour.to_string()).display());
        let arguments = ["snapshot", "restore", &marker, "--skip-hash-check", &target];
        let output = Ctl::etcdutl(flavour).unwrap().run(&arguments).await.unwrap();
        assert!(output.code != 0 && output.stderr.contains(reason), "{output:?}");
    }
}
