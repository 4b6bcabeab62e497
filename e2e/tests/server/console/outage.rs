//! Tests the console without quorum, over plain HTTP.

use etcd_client::{LeaseGrantOptions, LockOptions};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

use super::LONG_TTL_S;
use super::session::{Session, read_until};

async fn survives_quorum_loss(flavour: Flavour) {
    let mut cluster = Cluster::builder(flavour, 3).flag("--bcrypt-cost=4").start().await.unwrap();
    let cluster_id = cluster.members()[0].status().await.unwrap().header().unwrap().cluster_id();
    let mut client = cluster.client().await.unwrap();
    client.put("/a", "stored", None).await.unwrap();
    client.lease_grant(LONG_TTL_S, Some(LeaseGrantOptions::new().with_id(0x1f))).await.unwrap();
    client.lock("job", Some(LockOptions::new().with_lease(0x1f))).await.unwrap();
    client.user_add("root", "hush", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    cluster.transfer_leadership(2).await.unwrap();
    client.auth_enable().await.unwrap();
    let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    let rejected = ctl.run(&["console", "--no-browser", "--user=root:wrong", "--dial-timeout=1h"]).await.unwrap();
    assert!(rejected.success().unwrap_err().to_string().contains("authentication failed"));

    let early = Session::start(&cluster, "root:hush").await;
    cluster.member(0).kill().unwrap();
    let mut overview = early.follow("overview").await;
    let page = read_until(&mut overview, "2 of 3 members reachable").await;
    assert!(page.contains("Degraded") && page.contains(&format!("<code>{cluster_id:x}</code>")), "{page}");
    cluster.member(1).kill().unwrap();
    for (path, text) in [("keys", "2 keys"), ("key?key=/a", "stored"), ("locks?name=job", "holder")] {
        let page = early.shows(path, text).await;
        assert!(page.contains("this data may be stale") && !page.contains("Delete…"), "{page}");
    }
    for path in ["leases", "locks", "access", "edit?key=/a", "act?do=compact"] {
        early.shows(path, " quorum").await;
    }
    assert!(early.shows("usage?scan=1", "there is no quorum").await.contains("key?key=/a"));
    for path in ["value?key=/a", "export?prefix=/"] {
        assert!(early.shows(path, "stored").await.contains(".possibly-stale"));
    }
    for path in ["edit?key=/a", "act?do=delete&key=/a", "import?mode=add"] {
        read_until(&mut early.send("POST", path, "*/*").await, "no quorum").await;
    }
    read_until(&mut early.follow("watch").await, "no quorum").await;
    read_until(&mut overview, "Unavailable").await;

    let (late, wrong) = tokio::join!(Session::start(&cluster, "root:hush"), Session::start(&cluster, "root:wrong"));
    let page = read_until(&mut late.follow("overview").await, "Leader history").await;
    assert!(["No quorum", ">reachable<", ">unreachable<"].iter().all(|text| page.contains(text)), "{page}");
    let mut key = late.follow("key?key=/a").await;
    read_until(&mut key, "logs in when quorum returns").await;
    cluster.launch(1).unwrap();
    read_until(&mut key, "Delete…").await;
    wrong.shows("keys", "authentication failed").await;
}

#[tokio::test]
async fn console_serves_stale_reads_and_defers_login_without_quorum() {
    tokio::join!(survives_quorum_loss(Flavour::Quorate), survives_quorum_loss(Flavour::Upstream));
}
