//! Moves a busy cluster from etcd to Quorate and back. Its members are stopped or killed at random moments.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, GetOptions, PutOptions};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};
use rand::seq::SliceRandom;
use tokio::task::JoinSet;

use super::{QUORATE, TIMEOUT, retry, start, takeover};
use crate::recovery::data_loss::copy_dir;

const PASSWORD: &str = "secret";

/// The revision and the lease of each acknowledged key.
type Writes = BTreeMap<String, (i64, i64)>;

#[tokio::test]
#[ignore = "needs tools"]
async fn etcd_3_4_cluster_survives_takeover_and_revert() {
    round_trip("3.4", "3.5").await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn etcd_3_5_cluster_survives_takeover_and_revert() {
    round_trip("3.5", "3.5").await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn etcd_3_6_cluster_survives_takeover_and_revert() {
    round_trip("3.6", "3.6").await;
}

#[tokio::test]
async fn etcd_3_7_cluster_survives_takeover_and_revert() {
    round_trip("3.7", "3.7").await;
}

async fn round_trip(from: &str, to: &str) {
    let builder = Cluster::builder(Flavour::Upstream, 3).flag("--snapshot-count=200").flag("--bcrypt-cost=4");
    let mut cluster = builder.prepare().unwrap();
    start(&mut cluster, from).await;
    let mut client = cluster.members()[0].client().await.unwrap();
    retry(Some("already exists"), async || client.user_add("root", PASSWORD, None).await).await;
    retry(None, async || client.user_grant_role("root", "root").await).await;
    retry(Some("user name is empty"), async || client.auth_enable().await).await;
    let mut writes = stop_under_load(&mut cluster, "first").await;

    // etcd's own recovery of the same files gives the expected result.
    let dirs: Vec<_> = cluster.members().iter().map(Member::data_dir).collect();
    dirs.iter().for_each(|dir| copy_dir(dir, &dir.with_extension("copy")));
    start(&mut cluster, from).await;
    let (ids, hash) = verify(&cluster, &writes).await;
    cluster.kill_all().unwrap();
    dirs.iter().for_each(|dir| copy_dir(&dir.with_extension("copy"), dir));

    start(&mut cluster, QUORATE).await;
    assert_eq!(verify(&cluster, &writes).await, (ids.clone(), hash));
    writes.extend(stop_under_load(&mut cluster, "second").await);

    for member in cluster.members() {
        print!("{}", takeover(member, "revert", &["--to", to]).await.success().unwrap());
    }
    start(&mut cluster, to).await;
    assert_eq!(verify(&cluster, &writes).await.0, ids);
    for member in cluster.members() {
        login(member, "first").await;
        login(member, "second").await;
        retry(None, async || login(member, "root").await.put("last", "value", None).await).await;
        assert!(member.client().await.unwrap().get("last", None).await.is_err(), "authentication is on");
    }
}

/// Retries, because a follower may not have applied the latest change of users yet.
async fn login(member: &Member, user: &str) -> Client {
    let options = ConnectOptions::new().with_user(user, PASSWORD).with_timeout(TIMEOUT);
    let connect = async || Ok(Check::from_result(Client::connect([member.endpoint()], Some(options.clone())).await));
    wait::until(&format!("a login as {user}"), TIMEOUT, connect).await.unwrap()
}

/// Writes keys under the prefix `name` until all members are down. Just before, it adds the user `name` and compacts.
async fn stop_under_load(cluster: &mut Cluster, name: &str) -> Writes {
    let (writes, mut writers) = (Arc::<Mutex<Writes>>::default(), JoinSet::new());
    for (number, member) in cluster.members().iter().cycle().take(6).enumerate() {
        writers.spawn(write(login(member, "root").await, format!("{name}/{number}"), writes.clone()));
    }
    let mut root = login(&cluster.members()[0], "root").await;
    let wait_for_more = async |count: usize| {
        let target = writes.lock().unwrap().len() + count;
        let check = async || match writes.lock().unwrap().len() {
            found if found >= target => Ok(Check::Ready(())),
            found => Ok(Check::Pending(format!("{found} of {target}"))),
        };
        wait::until("writes", TIMEOUT, check).await.unwrap();
    };
    wait_for_more(rand::random_range(10..400)).await;
    retry(Some("already exists"), async || root.user_add(name, PASSWORD, None).await).await;
    let revision = last_revision(&writes.lock().unwrap());
    retry(Some("compacted"), async || root.compact(revision - 1, None).await).await;
    let mut order = [0, 1, 2];
    order.shuffle(&mut rand::rng());
    for at in order {
        match rand::random() {
            true => cluster.member(at).kill().unwrap(),
            false => drop(cluster.member(at).terminate().await.unwrap()),
        }
        // The first member then lags behind the others.
        if at == order[0] && rand::random() {
            wait_for_more(20).await;
        }
    }
    writers.shutdown().await;
    writes.lock().unwrap().clone()
}

async fn write(mut client: Client, prefix: String, writes: Arc<Mutex<Writes>>) {
    for number in 0_u64.. {
        let key = format!("{prefix}/{number}");
        let mut attempt = async || {
            let lease = if number.is_multiple_of(5) { client.lease_grant(3600, None).await?.id() } else { 0 };
            let put = client.put(key.clone(), key.clone(), Some(PutOptions::new().with_lease(lease))).await?;
            Ok::<_, etcd_client::Error>((put.header().unwrap().revision(), lease))
        };
        match attempt().await {
            Ok(written) => drop(writes.lock().unwrap().insert(key, written)),
            // Backs off while the member is down.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

fn last_revision(writes: &Writes) -> i64 {
    writes.values().map(|(revision, _)| *revision).max().unwrap()
}

/// Checks that every member has all writes and their leases. Returns each member's cluster ID and member ID, and their
/// common HashKV at the last write.
async fn verify(cluster: &Cluster, writes: &Writes) -> (Vec<(u64, u64)>, u32) {
    let (mut ids, mut hashes) = (Vec::new(), Vec::new());
    for member in cluster.members() {
        // A snapshot from the leader or an election may invalidate the token or fail the read.
        let read = async || {
            let mut client = login(member, "root").await;
            let all = client.get("", Some(GetOptions::new().with_all_keys())).await?;
            Ok::<_, etcd_client::Error>((all, client.leases().await?, client.hash_kv(last_revision(writes)).await?))
        };
        let read = wait::until("a read", TIMEOUT, async || Ok(Check::from_result(read().await)));
        let (all, leases, hash) = read.await.unwrap();
        let found: BTreeMap<_, _> = all.kvs().iter().map(|pair| (pair.key(), pair)).collect();
        for (key, &(revision, lease)) in writes {
            let pair = found.get(key.as_bytes()).map(|pair| (pair.value(), pair.mod_revision(), pair.lease()));
            assert_eq!(pair, Some((key.as_bytes(), revision, lease)), "{key} on {}", member.name());
            assert!(lease == 0 || leases.leases().iter().any(|found| found.id() == lease), "the lease of {key}");
        }
        ids.extend(all.header().map(|header| (header.cluster_id(), header.member_id())));
        hashes.push(hash.hash());
    }
    assert_eq!(hashes, [hashes[0]; 3]);
    (ids, hashes[0])
}
