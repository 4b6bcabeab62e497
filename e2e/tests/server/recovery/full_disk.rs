//! Members with a full disk must be able to start, and to read, delete and compact keys. When there is space again,
//! they must continue without manual steps.

use std::time::Duration;

use etcd_client::{Client, Error as ClientError, Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::volume::Volume;
use quorate_e2e::wait::{self, Check};

use crate::recovery::data_loss::count_keys;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const NO_SPACE_ERROR: &str = "etcdserver: mvcc: database space exceeded";

async fn put(client: &mut Client, key: &str, bytes: usize) -> Result<(), String> {
    put_value(client, key, vec![b'v'; bytes]).await
}

async fn put_value(client: &mut Client, key: &str, value: Vec<u8>) -> Result<(), String> {
    match client.put(key, value, None).await {
        Ok(_) => Ok(()),
        Err(ClientError::GRpcStatus(status)) => Err(status.message().to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Puts new keys until the disk is full. `written` is the number of existing keys. Returns the new total.
pub async fn put_until_refused(client: &mut Client, mut written: i64, value: &[u8]) -> i64 {
    let error = loop {
        match put_value(client, &format!("key {written}"), value.to_vec()).await {
            Ok(()) => written += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(error, NO_SPACE_ERROR);
    written
}

async fn wait_for_no_space(client: &mut Client) {
    wait::until("the refusal of a put", WAIT_TIMEOUT, async || {
        Ok(match put(client, "one more", 1).await {
            Err(error) if error == NO_SPACE_ERROR => Check::Ready(()),
            other => Check::Pending(format!("{other:?}")),
        })
    })
    .await
    .unwrap();
}

pub async fn wait_until_writable(client: &mut Client) {
    put_until_accepted(client, "afterwards", b"v").await;
}

pub async fn put_until_accepted(client: &mut Client, key: &str, value: &[u8]) {
    let put = async || Ok(put_value(client, key, value.to_vec()).await.map_or_else(Check::Pending, Check::Ready));
    wait::until(&format!("a put of {key}"), WAIT_TIMEOUT, put).await.unwrap();
}

/// Starts a cluster whose first member has its own volume of limited size.
pub async fn start_on_volume(members: usize, megabytes: u32) -> (Cluster, Volume) {
    let mut cluster = Cluster::builder(Flavour::Quorate, members).prepare().unwrap();
    let volume = Volume::tmpfs(cluster.dir(), megabytes).await.unwrap();
    cluster.member(0).flag(format!("--data-dir={}", volume.path().join("data").display()));
    cluster.launch_all().await.unwrap();
    (cluster, volume)
}

/// Keeps filling member 0's volume, including any space that the member releases, until it logs that it can't flush its
/// store.
async fn fill_disk(cluster: &mut Cluster, volume: &Volume) {
    const FLUSH_FAILED: &str = "no space to flush the store";
    let member = cluster.member(0).running().unwrap();
    let before = member.log().matches(FLUSH_FAILED).count();
    wait::until("a member that can't flush", WAIT_TIMEOUT, async || {
        volume.fill()?;
        let log = member.log();
        Ok(if log.matches(FLUSH_FAILED).count() > before { Check::Ready(()) } else { Check::Pending(log) })
    })
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn member_sends_snapshot_from_full_disk() {
    let (mut cluster, volume) = start_on_volume(1, 400).await;
    let mut client = cluster.client().await.unwrap();
    for key in 0..4 {
        put(&mut client, &format!("key {key}"), 1 << 20).await.unwrap();
    }
    fill_disk(&mut cluster, &volume).await;
    let file = cluster.dir().join("snapshot.db");
    // Our etcdctl verifies the hash.
    let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    ctl.run(&["snapshot", "save", file.to_str().unwrap()]).await.unwrap().success().unwrap();
    assert!(file.metadata().unwrap().len() > 4 << 20);
}

#[tokio::test]
#[ignore = "needs root"]
async fn compaction_before_disk_is_full_is_reclaimed() {
    let (mut cluster, _volume) = start_on_volume(1, 400).await;
    let mut client = cluster.client().await.unwrap();
    // Random values can't be compressed.
    let value: Vec<u8> = rand::random_iter().take(1 << 20).collect();
    for _ in 0..10 {
        put_until_accepted(&mut client, "overwritten", &value).await;
    }
    client.compact(11, None).await.unwrap();
    let (member, mut written) = (cluster.member(0).running().unwrap(), 0);
    // The disk may have to be filled again, because the member first purges its WAL.
    wait::until("a defragmentation", WAIT_TIMEOUT, async || {
        written = put_until_refused(&mut client, written, &value).await;
        let log = member.log();
        Ok(if log.contains("reclaimed disk space after compaction") { Check::Ready(()) } else { Check::Pending(log) })
    })
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn member_reads_deletes_and_restarts_on_full_disk() {
    let (mut cluster, volume) = start_on_volume(1, 400).await;
    let mut client = cluster.client().await.unwrap();
    for key in 0..100 {
        put(&mut client, &format!("key {key}"), 1000).await.unwrap();
    }
    fill_disk(&mut cluster, &volume).await;
    wait_for_no_space(&mut client).await;
    let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    let health = ctl.run(&["endpoint", "health"]).await.unwrap();
    assert!(health.code == 1 && health.stderr.contains("no space left on the disk"), "{health:?}");
    assert_eq!(count_keys(&mut client).await, 100);
    client.delete("key 0", None).await.unwrap();
    // A delete inside a transaction must work too, because that is how kube-apiserver deletes.
    client.txn(Txn::new().and_then([TxnOp::delete("key 99", None)])).await.unwrap();

    cluster.member(0).kill().unwrap();
    volume.fill().unwrap();
    cluster.launch(0).unwrap();
    // The member must start and serve reads although its disk is full. It gets the space to start by releasing disk
    // space that it had reserved for its WAL.
    wait::until("a successful read", WAIT_TIMEOUT, async || {
        let got = cluster.client().await?.get("key 1", None).await;
        Ok(got.map_or_else(|error| Check::Pending(error.to_string()), |_| Check::Ready(())))
    })
    .await
    .unwrap();
    // Before filling the disk again, wait until the member has reclaimed the space of compacted revisions. That
    // rewrites store files, and running out of space meanwhile would stop the store.
    cluster.member(0).running().unwrap().wait_for_log("reclaimed disk space after compaction").await.unwrap();
    fill_disk(&mut cluster, &volume).await;
    let mut client = cluster.client().await.unwrap();
    wait_for_no_space(&mut client).await;
    assert_eq!(count_keys(&mut client).await, 98);

    volume.free().unwrap();
    wait_until_writable(&mut client).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn cluster_accepts_writes_when_leader_disk_is_full() {
    let (mut cluster, volume) = start_on_volume(3, 400).await;
    let leader = cluster.leader().await.unwrap();
    if leader != 0 {
        let first = cluster.members()[0].client().await.unwrap().status().await.unwrap();
        let mut client = cluster.members()[leader].client().await.unwrap();
        client.move_leader(first.header().unwrap().member_id()).await.unwrap();
    }
    fill_disk(&mut cluster, &volume).await;
    wait::until("another leader", WAIT_TIMEOUT, async || {
        Ok(if cluster.leader().await? == 0 {
            Check::Pending("the one with the full disk".to_owned())
        } else {
            Check::Ready(())
        })
    })
    .await
    .unwrap();
    let mut client = cluster.members()[0].client().await.unwrap();
    put(&mut client, "small", 100).await.unwrap();
    // The following values need more space than the full disk has.
    let mut other = cluster.members()[1].client().await.unwrap();
    for key in 0..50 {
        put(&mut other, &format!("key {key}"), 1 << 20).await.unwrap();
    }
    let status = client.status().await.unwrap();
    assert!(status.errors().iter().any(|error| error.contains("no space left on the disk")), "{status:?}");

    volume.free().unwrap();
    wait_until_writable(&mut client).await;
    cluster.check_hashes_match().await.unwrap();
    cluster.member(0).running().unwrap().check_running().unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn member_too_full_to_delete_reports_no_space_and_restarts() {
    let (mut cluster, volume) = start_on_volume(1, 400).await;
    let mut client = cluster.client().await.unwrap();
    for key in 0..100 {
        put(&mut client, &format!("key {key}"), 1000).await.unwrap();
    }
    let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    fill_disk(&mut cluster, &volume).await;
    // Deletes fit in the memtable, but defragmentation forces the store to write SST files.
    let defragmented = ctl.run(&["defrag", "--command-timeout=1s"]).await.unwrap();
    assert_ne!(defragmented.code, 0, "{defragmented:?}");
    wait::until("a refused delete", WAIT_TIMEOUT, async || {
        let deleted = ctl.run(&["del", "key 1"]).await?;
        let is_refused = deleted.code != 0 && deleted.stderr.contains("no space left on the disk");
        Ok(if is_refused { Check::Ready(()) } else { Check::Pending(format!("{deleted:?}")) })
    })
    .await
    .unwrap();
    // Short output proves that etcdctl doesn't keep retrying, because it logs each attempt.
    let health = ctl.run(&["endpoint", "health"]).await.unwrap();
    assert!(health.code == 1 && health.stderr.lines().count() < 10, "{health:?}");

    cluster.member(0).kill().unwrap();
    volume.fill().unwrap();
    cluster.launch(0).unwrap();
    let mut client = wait::until("a successful read", WAIT_TIMEOUT, async || {
        let mut client = cluster.client().await?;
        let got = client.get("key 2", None).await;
        Ok(got.map_or_else(|error| Check::Pending(error.to_string()), |_| Check::Ready(client)))
    })
    .await
    .unwrap();
    volume.free().unwrap();
    wait_until_writable(&mut client).await;
}

/// Checks that a single member on the volume accepts writes, also after it has flushed its store and restarted.
async fn assert_writable(mut cluster: Cluster, volume: &Volume) {
    cluster.member(0).flag(format!("--data-dir={}", volume.path().join("data").display()));
    for key in ["key 1", "key 2"] {
        cluster.launch(0).unwrap();
        // Wait for a read, not for health: a member that considers its disk full serves reads but never becomes
        // healthy.
        let mut client = wait::until("a successful read", WAIT_TIMEOUT, async || {
            let mut client = cluster.client().await?;
            let got = client.get(key, None).await;
            Ok(got.map_or_else(|error| Check::Pending(error.to_string()), |_| Check::Ready(client)))
        })
        .await
        .unwrap();
        put(&mut client, key, 1000).await.unwrap();
        cluster.member(0).ready().await.unwrap();
        cluster.member(0).terminate().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn file_system_reporting_zero_size_is_not_treated_as_full() {
    let cluster = Cluster::builder(Flavour::under_test(), 1).prepare().unwrap();
    let volume = Volume::without_size(cluster.dir()).await.unwrap();
    assert_writable(cluster, &volume).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn reserved_blocks_count_as_free_space_for_root() {
    let cluster = Cluster::builder(Flavour::under_test(), 1).prepare().unwrap();
    let volume = Volume::reserved_for_root(cluster.dir()).await.unwrap();
    assert_writable(cluster, &volume).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn member_with_full_disk_sends_clients_and_streams_to_other_members() {
    let (mut cluster, volume) = start_on_volume(3, 400).await;
    cluster.transfer_leadership(1).await.unwrap();
    let mut client = cluster.members()[0].client().await.unwrap();
    let mut watch = client.watch("k", None).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created());
    let lease = client.lease_grant(600, None).await.unwrap().id();
    let (_keeper, mut renewals) = client.lease_keep_alive(lease).await.unwrap();
    put(&mut client, "unflushed", 100_000).await.unwrap();
    fill_disk(&mut cluster, &volume).await;
    let is_full = |error: ClientError| error.to_string().contains("no space left on the disk");
    let mut other = cluster.members()[1].client().await.unwrap();
    let ended = wait::until("the end of the watch", WAIT_TIMEOUT, async || {
        volume.fill()?;
        put(&mut other, "large", 1 << 20).await.unwrap();
        let message = tokio::time::timeout(Duration::from_millis(10), watch.message()).await;
        Ok(message.map_or_else(|_| Check::Pending("it is open".to_owned()), Check::Ready))
    });
    assert!(ended.await.unwrap().is_err_and(is_full));
    assert!(tokio::time::timeout(WAIT_TIMEOUT, renewals.message()).await.unwrap().is_err_and(is_full));
    let mut client = cluster.members()[0].client().await.unwrap();
    assert!(client.watch("k", None).await.is_err_and(is_full));
    let ctl = Ctl::etcdctl(Flavour::Upstream, &cluster.endpoints()).unwrap();
    for _ in 0..10 {
        ctl.run(&["put", "k", "v"]).await.unwrap().success().unwrap();
    }

    volume.free().unwrap();
    wait_until_writable(&mut client).await;
}
