//! A new member joins although its peers respond late.

use std::time::Duration;

use etcd_client::MemberAddOptions;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;

const READY: &str = "ready to serve client requests";

/// Adds a learner, pauses the first voter and kills the others. Then starts the learner.
async fn start_joiner(voters: usize) -> (Cluster, Member) {
    // The check would refuse the learner for the first 5 s.
    let builder = Cluster::builder(Flavour::Quorate, voters).flag("--strict-reconfig-check=false");
    let mut cluster = builder.start().await.unwrap();
    let mut joiner = Member::prepare(Flavour::Quorate, "joiner", cluster.dir()).unwrap();
    let as_learner = Some(MemberAddOptions::new().with_is_learner());
    cluster.client().await.unwrap().member_add([joiner.peer_url()], as_learner).await.unwrap();
    cluster.member(0).running().unwrap().pause().unwrap();
    (1..voters).for_each(|at| cluster.member(at).kill().unwrap());
    join(&cluster, &mut joiner);
    (cluster, joiner)
}

fn join(cluster: &Cluster, joiner: &mut Member) {
    let list: Vec<_> = cluster.members().iter().chain([&*joiner]).map(Member::initial_entry).collect();
    joiner.flag("--initial-cluster-state=existing");
    joiner.start(&list.join(",")).unwrap();
}

#[tokio::test]
#[ignore = "needs time"]
async fn joiner_waits_for_paused_peer_as_long_as_etcd() {
    let (mut cluster, mut joiner) = start_joiner(1).await;
    // Just below etcd's timeout.
    tokio::time::sleep(Duration::from_secs(9)).await;
    cluster.member(0).running().unwrap().resume().unwrap();
    joiner.running().unwrap().wait_for_log(READY).await.unwrap();
}

#[tokio::test]
#[ignore = "needs time"]
async fn joiner_retries_restarting_peers_while_another_is_paused() {
    let (mut cluster, mut joiner) = start_joiner(3).await;
    joiner.running().unwrap().wait_for_log("cannot join yet").await.unwrap();
    (1..3).for_each(|at| cluster.launch(at).unwrap());
    joiner.running().unwrap().wait_for_log(READY).await.unwrap();
}

#[tokio::test]
#[ignore = "needs time"]
async fn joiner_retries_after_one_attempt_has_used_all_its_time() {
    let builder = Cluster::builder(Flavour::Quorate, 3).flag("--strict-reconfig-check=false");
    let mut cluster = builder.start().await.unwrap();
    cluster.transfer_leadership(0).await.unwrap();
    cluster.member(2).running().unwrap().pause().unwrap();
    let mut joiner = Member::prepare(Flavour::Quorate, "joiner", cluster.dir()).unwrap();
    // The joiner then waits as long as for a peer that hangs after its TLS handshake.
    joiner.flag("--election-timeout=9000");
    join(&cluster, &mut joiner);
    // Meanwhile, the other peers send lists that lack the joiner.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let as_learner = Some(MemberAddOptions::new().with_is_learner());
    cluster.members()[0].client().await.unwrap().member_add([joiner.peer_url()], as_learner).await.unwrap();
    joiner.running().unwrap().wait_for_log(READY).await.unwrap();
}
