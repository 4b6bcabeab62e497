//! Tests that Quorate members keep the v2 store for etcd 3.5.

use quorate_e2e::binaries::Flavour::{Quorate, Upstream};
use quorate_e2e::client::gateway::Gateway;
use quorate_proto::takeover::Stage;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::Value;

use super::{Mixed, retry};
use crate::recovery::data_loss::failure_log;

const ETCD: usize = 0;

async fn send(mixed: &Mixed, at: usize, method: &str, path: &str) -> Value {
    let (gateway, path) = (Gateway::new(&mixed.member(at).endpoint()), format!("/v2/keys/{path}"));
    serde_json::from_str(&gateway.send(method, &path, String::new()).await.unwrap().body).unwrap()
}

/// Many of the requests fail.
async fn send_random(mixed: &Mixed, random: &mut StdRng) {
    for _ in 0..300 {
        let mut pick = |choices: &[&str]| choices.choose(random).unwrap().to_string();
        let path = format!("app/{}{}{}", pick(&["a", "b", "c"]), pick(&["", "/a", "/b"]), pick(&["", "", "/a"]));
        let index = format!("prevIndex={}", send(mixed, ETCD, "GET", &path).await["node"]["modifiedIndex"]);
        let query = [
            pick(&["", "value=1", "value=2", "value=1&ttl=9999", "refresh=true&ttl=8888"]),
            pick(&["", "", "prevExist=true", "prevExist=false"]),
            pick(&["", "", "", "prevValue=1", &index]),
            pick(&["", "", "", "dir=true", "recursive=true"]),
        ];
        send(mixed, ETCD, &pick(&["PUT", "PUT", "PUT", "POST", "DELETE"]), &format!("{path}?{}", query.join("&")))
            .await;
    }
}

/// Compares the nodes, and the index, which an error has.
async fn assert_same_store(mixed: &Mixed, at: usize) {
    for path in ["app?quorum=true&recursive=true&sorted=true", "absent?quorum=true"] {
        // The remaining TTLs change between the reads.
        retry("equal v2 stores", async || {
            let (expected, found) = tokio::join!(send(mixed, ETCD, "GET", path), send(mixed, at, "GET", path));
            let is_result = expected["node"]["nodes"].is_array() || expected["errorCode"] == 100;
            if is_result && expected == found { Ok(()) } else { Err(format!("{expected} and {found}")) }
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "needs tools"]
async fn v2_store_survives_restart_snapshot_and_revert() {
    let (mut mixed, mut random) = (Mixed::start("3.5", 3, &["--enable-v2"]).await, StdRng::seed_from_u64(1));
    mixed.switch(&[1, 2], Quorate).await;
    mixed.cluster.transfer_leadership(1).await.unwrap();
    assert_eq!(send(&mixed, ETCD, "PUT", "expiring?ttl=1").await["action"], "set");
    retry("the expiry", async || send(&mixed, ETCD, "GET", "expiring").await["errorCode"].as_u64().ok_or("live")).await;
    send_random(&mixed, &mut random).await;
    mixed.switch(&[2], Quorate).await;
    for flavour in [Upstream, Quorate] {
        // The leader's log begins at its import.
        let snapshots = mixed.logged(3, "applied snapshot");
        mixed.add_learner(3, flavour).await;
        assert!(mixed.logged(3, "applied snapshot") > snapshots);
        send_random(&mixed, &mut random).await;
        if flavour == Quorate {
            mixed.switch(&[3], Upstream).await;
        }
        assert_same_store(&mixed, 3).await;
        mixed.remove(3).await;
    }
    mixed.switch(&[2], Upstream).await;
    assert_same_store(&mixed, 2).await;
    assert_eq!(send(&mixed, 2, "GET", "expiring?wait=true&waitIndex=1").await["errorCode"], 401);
}

#[tokio::test]
#[ignore = "needs tools"]
async fn v2_keys_block_finalization_until_they_are_deleted() {
    let mut mixed = Mixed::start("3.5", 3, &["--enable-v2"]).await;
    mixed.switch(&[1, 2], Quorate).await;
    mixed.cluster.transfer_leadership(1).await.unwrap();
    send(&mixed, ETCD, "PUT", "key?value=kept").await;
    mixed.remove(ETCD).await;
    mixed.wait_for_stage(Stage::Ready).await;
    let status = mixed.etcdctl(1, "takeover status").await.success().unwrap();
    assert!(status.contains("v2 API") && status.contains("Next: Fix"), "{status}");
    let gateway = Gateway::new(&mixed.member(1).endpoint());
    for (agent, code) in [("curl", 503), ("Patroni/4.0.5", 307)] {
        let response = gateway.send_with_headers("GET", "/v2/keys/key", &[("user-agent", agent)], String::new()).await;
        assert_eq!(response.unwrap().code, code);
    }
    let refusal = mixed.etcdctl(1, "takeover finalize").await;
    assert!(refusal.code != 0 && refusal.stderr.contains("v2 API"), "{refusal:?}");

    mixed.switch(&[2], Upstream).await;
    assert_eq!(send(&mixed, 2, "DELETE", "key").await["prevNode"]["value"], "kept");
    mixed.switch(&[2], Quorate).await;
    mixed.wait_for_stage(Stage::Ready).await;
    mixed.etcdctl(1, "takeover finalize").await.success().unwrap();
}

#[tokio::test]
#[ignore = "needs tools"]
async fn forced_cluster_loses_v2_keys_only_with_consent() {
    let mut mixed = Mixed::start("3.5", 2, &["--enable-v2"]).await;
    mixed.switch(&[1], Quorate).await;
    send(&mixed, ETCD, "PUT", "key?value=unflushed").await;
    (0..2).for_each(|at| mixed.kill(at));
    mixed.cluster.member(1).flag("--force-new-cluster");
    mixed.cluster.launch(1).unwrap();
    assert!(failure_log(&mut mixed.cluster, 1).await.contains("lose the keys of the v2 API"));
    mixed.cluster.member(1).flag("--discard-v2-keys");
    mixed.launch(&[1]).await;
}
