//! Serializable reads at followers.

use etcd_client::{GetOptions, Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

#[tokio::test]
async fn follower_serves_revision_that_leader_has_just_returned() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    cluster.transfer_leadership(0).await.unwrap();
    let mut leader = cluster.members()[0].client().await.unwrap();
    let mut write = async || {
        // Steady writes make the leader defer its commit messages.
        for _ in 0..50 {
            leader.put("key", "", None).await.unwrap();
        }
        leader.put("key", "", None).await.unwrap().header().unwrap().revision()
    };
    let at = |revision| Some(GetOptions::new().with_serializable().with_revision(revision));
    let mut one = cluster.members()[1].client().await.unwrap();
    let mut other = cluster.members()[2].client().await.unwrap();
    for _ in 0..5 {
        let revision = write().await;
        assert_eq!(one.get("key", at(revision)).await.unwrap().kvs()[0].mod_revision(), revision);
        other.txn(Txn::new().and_then([TxnOp::get("key", at(write().await))])).await.unwrap();
    }

    for stopped in [0, 2] {
        cluster.member(stopped).kill().unwrap();
    }
    let error = one.get("key", at(1_000_000)).await.unwrap_err();
    assert!(error.to_string().contains("future revision"), "{error}");
}
