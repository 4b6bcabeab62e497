//! Acknowledgements that reach a leader only after the others have elected its successor.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::link::Direction;
use quorate_e2e::wait::{self, Check};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::RECOVERY_TIMEOUT;
use super::framed::wait_for_upgrades;

/// After this long without acknowledgements, a leader's lease has expired, but it still reports itself as the leader.
const LEASE_EXPIRED: Duration = Duration::from_millis(920);
/// Time between the steps of the fault, in which a member acts on a message.
const STEP: Duration = Duration::from_millis(30);

/// The delays are the fault. The assertion holds with any timing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deposed_leader_serves_no_stale_read_after_late_acknowledgements() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).prepare().unwrap();
    let mut links = cluster.link_all().await.unwrap();
    cluster.launch_all().await.unwrap();
    wait_for_upgrades(&mut cluster).await;
    let leader = cluster.leader().await.unwrap();
    let (own_link, pid) = (links.remove(leader), cluster.member(leader).running().unwrap().pid());
    let (deposed, follower) = (&cluster.members()[leader], &cluster.members()[(leader + 1) % 3]);
    let (mut reader, mut writer) = (deposed.client().await.unwrap(), follower.client().await.unwrap());
    let deposed_id = deposed.id().await.unwrap();
    reader.put("key", "old", None).await.unwrap();

    let started = Instant::now();
    links.iter().for_each(|link| link.hold(Direction::Responses, pid));
    // The followers' acknowledgements of this put are the late ones.
    let _ = timeout(4 * STEP, reader.put("unrelated", "", None)).await;
    links.iter().for_each(|link| link.hold(Direction::Requests, pid));
    // Refused connections make the followers campaign before the leader's lease expires.
    drop(own_link);
    wait::until("a write under a new leader", RECOVERY_TIMEOUT, async || {
        if [0, deposed_id].contains(&follower.status().await?.leader()) {
            return Ok(Check::Pending("no new leader".into()));
        }
        Ok(Check::from_result(writer.put("key", "new", None).await))
    })
    .await
    .unwrap();

    sleep_until(started + LEASE_EXPIRED).await;
    let release = async {
        for link in &links {
            sleep(STEP).await;
            link.release(Direction::Responses);
        }
    };
    let (read, ()) = tokio::join!(timeout(Duration::from_secs(2), reader.get("key", None)), release);
    let value = read.ok().and_then(Result::ok).map(|response| response.kvs()[0].value_str().unwrap().to_owned());
    assert_ne!(value.as_deref(), Some("old"));
}
