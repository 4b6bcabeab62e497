//! Opens data that earlier releases have written. `e2e/samples/make` creates these samples.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use serde_json::Value;

fn samples() -> Vec<PathBuf> {
    let dir = binaries::repository().join("e2e/samples");
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let samples: Vec<_> = entries.filter(|path| path.is_dir()).collect();
    assert!(!samples.is_empty());
    samples
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

fn unpack(archive: &Path, dir: &Path) {
    run(Command::new("tar").arg("--extract").arg("--file").arg(archive).arg("--directory").arg(dir));
}

fn read(path: &Path) -> Value {
    serde_json::from_reader(File::open(path).unwrap()).unwrap()
}

/// Starts the cluster's only member and compares its keys with the JSON file `keys`.
async fn assert_has_keys(cluster: &mut Cluster, keys: &Path) -> Ctl {
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    let found = ctl.run(&["get", "", "--from-key", "-w", "json"]).await.unwrap().success().unwrap();
    let found: Value = serde_json::from_str(&found).unwrap();
    let wanted = read(keys);
    assert_eq!(found["kvs"], wanted["kvs"]);
    // A restore and a forced recovery add a billion.
    assert_eq!(
        found["header"]["revision"].as_i64().unwrap() % 1_000_000_000,
        wanted["header"]["revision"].as_i64().unwrap() % 1_000_000_000
    );
    ctl
}

#[tokio::test]
async fn data_dirs_of_earlier_releases_open_with_all_data() {
    for sample in samples() {
        for state in ["killed", "stopped"] {
            let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
            unpack(&sample.join(format!("{state}.tgz")), cluster.dir());
            std::fs::rename(cluster.dir().join("sample.etcd"), cluster.members()[0].data_dir()).unwrap();
            let ctl = assert_has_keys(&mut cluster, &sample.join("keys.json")).await;
            let etcdctl = async |arguments: &[&str]| ctl.run(arguments).await.unwrap().success().unwrap();
            let hash: Value = serde_json::from_str(&etcdctl(&["endpoint", "hashkv", "-w", "json"]).await).unwrap();
            assert_eq!(hash[0]["HashKV"]["hash"], read(&sample.join("hash.json"))[0]["HashKV"]["hash"]);
            assert!(etcdctl(&["role", "get", "reader"]).await.contains("[key/, key0) (prefix key/)"));
            assert!(etcdctl(&["user", "get", "ada"]).await.contains("Roles: reader"));
            let leases = etcdctl(&["lease", "list"]).await;
            let lease = leases.lines().last().unwrap();
            assert!(etcdctl(&["lease", "timetolive", "--keys", lease]).await.contains("leased"));
        }
    }
}

#[tokio::test]
async fn earlier_data_dirs_open_with_purged_wal_separate_wal_or_peers() {
    for (archive, dir, keys, flag) in [
        ("purged.tgz", "sample.etcd", "purged.json", ""),
        ("wal-dir.tgz", "sample.etcd", "keys.json", "--wal-dir"),
        // One member of a three-member cluster. Without its peers it needs `--force-new-cluster`.
        ("member.tgz", "a.etcd", "member.json", "--force-new-cluster"),
    ] {
        for sample in samples() {
            let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
            unpack(&sample.join(archive), cluster.dir());
            std::fs::rename(cluster.dir().join(dir), cluster.members()[0].data_dir()).unwrap();
            let wal_dir = cluster.dir().join("sample.wal");
            match flag {
                "" => {}
                "--wal-dir" => cluster.member(0).flag(format!("{flag}={}", wal_dir.display())),
                _ => cluster.member(0).flag(flag),
            }
            assert_has_keys(&mut cluster, &sample.join(keys)).await;
        }
    }
}

#[tokio::test]
async fn earlier_data_dirs_of_format_2_open_before_and_after_finalization() {
    let samples: Vec<_> = samples().into_iter().filter(|sample| sample.join("mixed.tgz").exists()).collect();
    assert!(!samples.is_empty());
    for sample in samples {
        for state in ["mixed", "finalized"] {
            let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
            unpack(&sample.join(format!("{state}.tgz")), cluster.dir());
            let data_dir = cluster.members()[0].data_dir();
            std::fs::rename(cluster.dir().join("sample.etcd"), &data_dir).unwrap();
            assert_eq!(read(&data_dir.join("member/format")), 2);
            let ctl = assert_has_keys(&mut cluster, &sample.join(format!("{state}.json"))).await;
            ctl.run(&["put", "new", "value"]).await.unwrap().success().unwrap();
        }
    }
}

#[tokio::test]
async fn encrypted_backups_of_earlier_releases_restore() {
    for sample in samples() {
        let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
        unpack(&sample.join("encrypted.tgz"), cluster.dir());
        let store = format!("--store=file://{}", cluster.dir().join("encrypted").display());
        let identity = format!("--identity-file={}", sample.join("identity.txt").display());
        restore_backup(&cluster, &sample, &[store, identity]);
        assert_has_keys(&mut cluster, &sample.join("keys.json")).await;
    }
}

#[tokio::test]
async fn snapshots_of_earlier_releases_restore() {
    for sample in samples() {
        let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
        let snapshot = cluster.dir().join("snapshot.db");
        let unzipped = File::create(&snapshot).unwrap();
        let mut gzip = Command::new("gzip");
        run(gzip.args(["--decompress", "--stdout"]).arg(sample.join("snapshot.db.gz")).stdout(unzipped));
        let member = &cluster.members()[0];
        let mut restore = Command::new(Flavour::Quorate.etcdutl().unwrap());
        restore.args(["snapshot", "restore"]).arg(snapshot).arg("--data-dir").arg(member.data_dir());
        restore.args(["--name", member.name(), "--initial-advertise-peer-urls", &member.peer_url()]);
        run(restore.args(["--initial-cluster", cluster.initial_cluster()]));
        assert_has_keys(&mut cluster, &sample.join("keys.json")).await;
    }
}

#[tokio::test]
async fn backups_of_earlier_releases_support_pitr() {
    for sample in samples() {
        let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
        unpack(&sample.join("backups.tgz"), cluster.dir());
        let store = format!("--store=file://{}", cluster.dir().join("backups").display());
        restore_backup(&cluster, &sample, &[store]);
        assert_has_keys(&mut cluster, &sample.join("keys.json")).await;
    }
}

/// The release wrote no origin, so only times and revisions show which cluster continues the other.
#[tokio::test]
async fn store_of_an_earlier_release_restores_its_successor() {
    let with_successor = Vec::from_iter(samples().into_iter().filter(|sample| sample.join("successor.tgz").exists()));
    assert!(!with_successor.is_empty());
    for sample in with_successor {
        let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
        unpack(&sample.join("successor.tgz"), cluster.dir());
        restore(&cluster, &[format!("--store=file://{}", cluster.dir().join("backups").display())]);
        assert_has_keys(&mut cluster, &sample.join("successor.json")).await;
    }
}

/// Restores the data directory of the only member at the revision of the sample's keys.
fn restore_backup(cluster: &Cluster, sample: &Path, flags: &[String]) {
    let revision = &read(&sample.join("keys.json"))["header"]["revision"];
    restore(cluster, &[flags, &[format!("--at-revision={revision}")]].concat());
}

fn restore(cluster: &Cluster, flags: &[String]) {
    let member = &cluster.members()[0];
    let mut restore = Command::new(binaries::backup().unwrap());
    restore.arg("restore").args(flags).arg("--data-dir").arg(member.data_dir());
    restore.args(["--name", member.name(), "--initial-advertise-peer-urls", &member.peer_url()]);
    run(restore.args(["--initial-cluster", cluster.initial_cluster(), "--initial-cluster-token", "restored"]));
}
