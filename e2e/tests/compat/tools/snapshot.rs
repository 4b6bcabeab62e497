//! Snapshot interoperability between Quorate and etcd: either etcdutl restores either server's snapshot for either
//! server, with the same HashKV.

use std::path::Path;

use etcd_client::{Client, GetOptions, PutOptions};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;

const KEYS: usize = 300;

/// Writes every kind of data that a snapshot contains.
async fn fill(client: &mut Client) {
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    for n in 0..KEYS {
        let options = (n % 3 == 0).then(|| PutOptions::new().with_lease(lease));
        client.put(format!("key/{n:04}"), "v".repeat(n * 7), options).await.unwrap();
    }
    for n in (0..KEYS).step_by(5) {
        client.put(format!("key/{n:04}"), "again", None).await.unwrap();
    }
    for n in (0..KEYS).step_by(7) {
        client.delete(format!("key/{n:04}"), None).await.unwrap();
    }
    client.compact(150, None).await.unwrap();
}

/// Data that must be the same after a restore.
#[derive(Debug, PartialEq)]
struct Contents {
    hash: u32,
    revision: i64,
    keys: i64,
    leases: usize,
}

async fn contents(cluster: &Cluster) -> Contents {
    let hash = cluster.hashes().await.unwrap()[0];
    let mut client = cluster.client().await.unwrap();
    let range = client.get("", Some(GetOptions::new().with_all_keys().with_count_only())).await.unwrap();
    Contents {
        hash,
        revision: range.header().unwrap().revision(),
        keys: range.count(),
        leases: client.leases().await.unwrap().leases().len(),
    }
}

async fn save(cluster: &Cluster, client: Flavour, file: &Path) {
    let ctl = Ctl::etcdctl(client, &cluster.endpoints()).unwrap();
    ctl.run(&["snapshot", "save", file.to_str().unwrap()]).await.unwrap().success().unwrap();
}

/// Restores the snapshot to the data directory of a prepared member, and starts the member.
async fn restore(server: Flavour, utl: Flavour, file: &Path, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::builder(server, 1).prepare().unwrap();
    let peer_url = cluster.member(0).peer_url();
    let data_dir = cluster.member(0).data_dir();
    let initial = cluster.initial_cluster().to_owned();
    let mut arguments = vec![
        "snapshot",
        "restore",
        file.to_str().unwrap(),
        "--name",
        "m0",
        "--data-dir",
        data_dir.to_str().unwrap(),
        "--initial-cluster",
        &initial,
        "--initial-advertise-peer-urls",
        &peer_url,
    ];
    arguments.extend(flags);
    Ctl::etcdutl(utl).unwrap().run(&arguments).await.unwrap().success().unwrap();
    let is_native = flags.contains(&"--native-format");
    let written = ["member/store", "member/snap/db"].map(|name| data_dir.join(name).exists());
    assert_eq!(written, [is_native, !is_native]);
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    // Quorate doesn't use etcd's bbolt file, and must not leave a stale copy where users expect current data.
    let database = std::fs::read(data_dir.join("member/snap/db")).unwrap();
    assert_eq!(database.starts_with(b"This file is a marker"), server == Flavour::Quorate);
    cluster
}

async fn check_restore(from: Flavour, saved_by: Flavour, restored_by: Flavour, onto: Flavour) {
    check_restore_with(from, saved_by, restored_by, onto, &[]).await;
}

async fn check_restore_with(from: Flavour, saved_by: Flavour, restored_by: Flavour, onto: Flavour, flags: &[&str]) {
    let source = Cluster::single(from).await.unwrap();
    fill(&mut source.client().await.unwrap()).await;
    let file = source.dir().join("snapshot.db");
    save(&source, saved_by, &file).await;
    let expected = contents(&source).await;
    let restored = restore(onto, restored_by, &file, flags).await;
    assert_eq!(contents(&restored).await, expected);
    // The restored member must also accept writes.
    let put = restored.client().await.unwrap().put("after", "v", None).await.unwrap();
    assert_eq!(put.header().unwrap().revision(), expected.revision + 1);
}

#[tokio::test]
async fn quorate_snapshot_restores_to_etcd_with_upstream_tools() {
    check_restore(Flavour::under_test(), Flavour::Upstream, Flavour::Upstream, Flavour::Upstream).await;
}

#[tokio::test]
async fn etcd_snapshot_restores_to_quorate() {
    check_restore(Flavour::Upstream, Flavour::under_test(), Flavour::under_test(), Flavour::under_test()).await;
}

#[tokio::test]
async fn quorate_snapshot_restores_to_quorate() {
    check_restore(Flavour::under_test(), Flavour::under_test(), Flavour::under_test(), Flavour::under_test()).await;
}

#[tokio::test]
async fn etcd_starts_on_data_dir_restored_by_quorate_etcdutl() {
    check_restore(Flavour::Upstream, Flavour::Upstream, Flavour::under_test(), Flavour::Upstream).await;
}

#[tokio::test]
async fn restore_accepts_redundant_etcd_format_flag() {
    check_restore_with(Flavour::Upstream, Flavour::Upstream, Flavour::Quorate, Flavour::Upstream, &["--etcd-format"])
        .await;
}

#[tokio::test]
async fn quorate_starts_on_data_dir_restored_with_native_format() {
    check_restore_with(Flavour::Upstream, Flavour::Upstream, Flavour::Quorate, Flavour::Quorate, &["--native-format"])
        .await;
}

#[tokio::test]
async fn quorate_starts_on_data_dir_restored_by_upstream_etcdutl() {
    check_restore(Flavour::Upstream, Flavour::Upstream, Flavour::Upstream, Flavour::under_test()).await;
}

#[tokio::test]
async fn quorate_imports_data_dirs_of_stopped_etcd_cluster() {
    let mut cluster = Cluster::builder(Flavour::Upstream, 3).start().await.unwrap();
    fill(&mut cluster.client().await.unwrap()).await;
    let before = cluster.hashes().await.unwrap();
    for at in 0..3 {
        cluster.member(at).terminate().await.unwrap();
        cluster.member(at).set_flavour(Flavour::under_test());
    }
    cluster.launch_all().await.unwrap();
    assert_eq!(cluster.hashes().await.unwrap(), before);
}

#[tokio::test]
async fn member_imported_from_etcd_catches_up_on_missed_writes() {
    let mut cluster = Cluster::builder(Flavour::Upstream, 3).start().await.unwrap();
    for at in 0..3 {
        cluster.member(at).terminate().await.unwrap();
        cluster.member(at).set_flavour(Flavour::under_test());
        if at == 0 {
            cluster.members()[1].client().await.unwrap().put("last", "v", None).await.unwrap();
        }
    }
    cluster.launch_all().await.unwrap();
    let found = cluster.members()[0].client().await.unwrap().get("last", None).await.unwrap();
    assert_eq!(found.count(), 1);
}

#[tokio::test]
async fn snapshot_status_matches_upstream() {
    for from in [Flavour::under_test(), Flavour::Upstream] {
        let source = Cluster::single(from).await.unwrap();
        fill(&mut source.client().await.unwrap()).await;
        let file = source.dir().join("snapshot.db");
        save(&source, Flavour::Upstream, &file).await;
        for format in ["simple", "json", "table", "fields"] {
            let arguments = ["snapshot", "status", file.to_str().unwrap(), "-w", format];
            let upstream = Ctl::etcdutl(Flavour::Upstream).unwrap().run(&arguments).await.unwrap();
            let ours = Ctl::etcdutl(Flavour::under_test()).unwrap().run(&arguments).await.unwrap();
            let deprecated = Ctl::etcdctl(Flavour::under_test(), &[]).unwrap().run(&arguments).await.unwrap();
            assert!(
                deprecated.stderr.starts_with("Deprecated: Use `etcdutl snapshot status` instead."),
                "{deprecated:?}"
            );
            for own in [ours, deprecated] {
                let (stdout, code) = (&upstream.stdout, upstream.code);
                assert_eq!((&own.stdout, own.code), (stdout, code), "a snapshot of {from} as {format}");
            }
        }
    }
}

#[tokio::test]
async fn restore_rejects_snapshot_with_flipped_bit() {
    let source = Cluster::single(Flavour::under_test()).await.unwrap();
    fill(&mut source.client().await.unwrap()).await;
    let file = source.dir().join("snapshot.db");
    save(&source, Flavour::under_test(), &file).await;
    let mut bytes = std::fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    for (at, utl) in [Flavour::under_test(), Flavour::Upstream].into_iter().enumerate() {
        let data_dir = source.dir().join(format!("restored-{at}"));
        let arguments = ["snapshot", "restore", file.to_str().unwrap(), "--data-dir", data_dir.to_str().unwrap()];
        let output = Ctl::etcdutl(utl).unwrap().run(&arguments).await.unwrap();
        assert_ne!(output.code, 0, "{utl} restored a corrupt snapshot");
        assert!(output.stderr.contains("expected sha256"), "{utl}: {}", output.stderr);
    }
}

/// Returns whether the snapshot of the client's member contains `value`.
async fn snapshot_contains(client: &mut Client, value: &str) -> bool {
    let (mut chunks, mut file) = (client.snapshot().await.unwrap(), Vec::new());
    while let Some(chunk) = chunks.message().await.unwrap() {
        file.extend_from_slice(chunk.blob());
    }
    String::from_utf8_lossy(&file).contains(value)
}

#[tokio::test]
async fn follower_snapshot_has_acknowledged_writes_and_needs_no_quorum() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let mut writer = cluster.members()[leader].client().await.unwrap();
    let mut follower = cluster.members()[(leader + 1) % 3].client().await.unwrap();
    follower.status().await.unwrap();
    // Steady writes make the leader defer the commit index.
    for n in 1..=50 {
        writer.put("key", format!("value {n}."), None).await.unwrap();
    }
    assert!(snapshot_contains(&mut follower, "value 50.").await);

    cluster.member(leader).kill().unwrap();
    cluster.member((leader + 2) % 3).kill().unwrap();
    assert!(snapshot_contains(&mut follower, "value 50.").await);
}
