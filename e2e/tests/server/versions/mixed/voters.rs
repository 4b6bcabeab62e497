//! Tests imports from, and members beside, an etcd whose member list shows a learner as a voter.

use quorate_e2e::binaries::Flavour;

use super::{Mixed, retry};
use crate::versions::takeover::takeover;

const VOTER: usize = 0;
const LEARNER: usize = 1;

#[tokio::test]
#[ignore = "needs tools"]
async fn updated_learner_of_etcd_3_5_gets_no_vote() {
    import_updated_learner("3.5", &[]).await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn updated_learner_of_etcd_3_6_gets_no_vote() {
    import_updated_learner("3.6", &[]).await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn updated_learner_in_snapshot_of_etcd_3_6_gets_no_vote() {
    import_updated_learner("3.6", &["--snapshot-count=1"]).await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn update_of_learner_leaves_quorum_serving_and_survives_revert() {
    for release in ["3.5", "3.6"] {
        let mut mixed = Mixed::start(release, 3, &[]).await;
        mixed.switch(&[1, 2], Flavour::Quorate).await;
        mixed.add_learner(3, Flavour::Upstream).await;
        let id = mixed.ids[&3];
        mixed.client(0).await.member_update(id, [mixed.member(3).peer_url()]).await.unwrap();
        // With four voters, the two that remain would be no quorum.
        [2, 3].into_iter().for_each(|at| mixed.kill(at));
        let put =
            async |mixed: &Mixed| retry("a write", async || mixed.client(1).await.put("key", "", None).await).await;
        put(&mixed).await;
        let status = mixed.etcdctl(1, "takeover status").await.success().unwrap();
        assert!(status.contains(&format!("Warning: etcd lists member {id:x}")), "{status}");

        mixed.switch(&[1], Flavour::Upstream).await;
        mixed.cluster.transfer_leadership(1).await.unwrap();
        put(&mixed).await;
        let list = async |at| mixed.etcdctl(at, "member list").await.success().unwrap();
        assert_eq!(list(0).await, list(1).await);
    }
}

async fn import_updated_learner(release: &'static str, flags: &[&str]) {
    let mut mixed = Mixed::start(release, 1, flags).await;
    mixed.add_learner(LEARNER, Flavour::Upstream).await;
    let (id, mut client) = (mixed.ids[&LEARNER], mixed.client(VOTER).await);
    client.member_update(id, [mixed.member(LEARNER).peer_url()]).await.unwrap();
    // etcd 3.5 commits the promotion, and then skips it.
    retry("a refused promotion", async || {
        let error = client.member_promote(id).await.unwrap_err().to_string();
        if error.contains("in sync") { Err(error) } else { Ok(()) }
    })
    .await;
    client.put("key", "value", None).await.unwrap();
    drop(client);
    retry("a read", async || mixed.client(LEARNER).await.get("key", None).await).await;
    mixed.terminate(LEARNER).await;

    let reason = format!("disagree on member {id:x}");
    let check = takeover(mixed.member(LEARNER), "check", &[]).await;
    assert!(check.code == 1 && check.stdout.contains(&reason), "{check:?}");
    mixed.select(LEARNER, Flavour::Quorate);
    let initial = mixed.cluster.initial_cluster().to_owned();
    mixed.cluster.member(LEARNER).start(&initial).unwrap();
    let process = mixed.cluster.member(LEARNER).running().unwrap();
    assert!(!process.wait_for_exit().await.unwrap().success() && process.log().contains(&reason), "{}", process.log());

    // Without etcd, the import succeeds, and the voter alone is a quorum.
    mixed.terminate(VOTER).await;
    mixed.swap(VOTER, Flavour::Quorate).await;
    let list = mixed.client(VOTER).await.member_list().await.unwrap();
    assert!(list.members().iter().any(|member| member.id() == id && member.is_learner()), "{list:?}");
}
