//! `etcdutl repair` corrects flipped bits in a copy of a data directory. The server itself never does.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use etcd_client::GetOptions;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::volume::Volume;

const KEYS: usize = 200;

fn key(number: usize) -> String {
    format!("key {number:03}")
}

fn value(number: usize) -> String {
    (0..50).map(|part| (number * 7919 + part * 104_729).to_string()).collect()
}

async fn etcdutl(arguments: &[&str]) -> Output {
    Ctl::etcdutl(Flavour::Quorate).unwrap().run(arguments).await.unwrap()
}

async fn repair(data_dir: &Path, output_dir: &Path, flags: &[&str]) -> Output {
    let [data_dir, output_dir] = [data_dir, output_dir].map(|path| path.to_str().unwrap());
    etcdutl(&[&["repair", "--timeout=10ms", "--data-dir", data_dir, "--output-dir", output_dir], flags].concat()).await
}

#[track_caller]
fn assert_fails(output: &Output, reason: &str) {
    assert!(output.code == 1 && output.stderr.contains(reason), "{output:?}");
}

/// Starts a member from a restored snapshot, and writes one more key. The snapshot's keys are not in the WAL, so this
/// member can't recover from a corrupt store by replaying its WAL.
async fn restored_member(wal_dir: Option<&Path>) -> Cluster {
    let source = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut client = source.client().await.unwrap();
    for number in 0..KEYS - 1 {
        client.put(key(number), value(number), None).await.unwrap();
    }
    let snapshot = source.dir().join("snapshot.db").display().to_string();
    let ctl = Ctl::etcdctl(Flavour::Quorate, &source.endpoints()).unwrap();
    ctl.run(&["snapshot", "save", &snapshot]).await.unwrap().success().unwrap();

    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    let member = cluster.member(0);
    let mut flags = vec![
        format!("--name={}", member.name()),
        format!("--data-dir={}", member.data_dir().display()),
        format!("--initial-cluster={}", member.initial_entry()),
        format!("--initial-advertise-peer-urls={}", member.peer_url()),
    ];
    if let Some(flag) = wal_dir.map(|wal_dir| format!("--wal-dir={}", wal_dir.display())) {
        member.flag(&flag);
        flags.push(flag);
    }
    let mut arguments = vec!["snapshot", "restore", &snapshot, "--native-format"];
    arguments.extend(flags.iter().map(String::as_str));
    etcdutl(&arguments).await.success().unwrap();
    cluster.launch_all().await.unwrap();
    cluster.client().await.unwrap().put(key(KEYS - 1), value(KEYS - 1), None).await.unwrap();
    cluster
}

/// Kills a member from [`restored_member`], so that its last key is only in the WAL. Returns it with its data directory
/// and a path for the repaired copy.
async fn crashed_member() -> (Cluster, PathBuf, PathBuf) {
    let mut cluster = restored_member(None).await;
    cluster.member(0).kill().unwrap();
    let (data_dir, repaired_dir) = (cluster.members()[0].data_dir(), cluster.dir().join("repaired"));
    (cluster, data_dir, repaired_dir)
}

fn flip(path: &Path, byte: u64, bits: u8) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut found = [0];
    file.read_exact_at(&mut found, byte).unwrap();
    file.write_all_at(&[found[0] ^ bits], byte).unwrap();
}

/// Flips bits in a data block of the largest SST file. Returns the file and the offset.
fn flip_sst_bits(cluster: &Cluster, bits: u8) -> (PathBuf, u64) {
    let sst = cluster.members()[0].largest_sst().unwrap();
    let byte = sst.metadata().unwrap().len() / 3;
    flip(&sst, byte, bits);
    (sst, byte)
}

/// Returns the content of all files below a directory.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

/// Starts the member on a data directory that it must reject. Returns its last log line.
async fn startup_error(cluster: &mut Cluster, data_dir: &Path) -> String {
    cluster.member(0).flag(format!("--data-dir={}", data_dir.display()));
    cluster.launch(0).unwrap();
    let process = cluster.member(0).running().unwrap();
    assert_eq!(process.wait_for_exit().await.unwrap().code(), Some(1));
    process.log().lines().last().unwrap().to_owned()
}

async fn check_serves_all(cluster: &mut Cluster, data_dir: &Path) {
    cluster.member(0).flag(format!("--data-dir={}", data_dir.display()));
    cluster.launch_all().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let found = client.get("key ", Some(GetOptions::new().with_prefix())).await.unwrap();
    let values: Vec<_> = found.kvs().iter().map(|pair| pair.value_str().unwrap()).collect();
    assert_eq!(values, (0..KEYS).map(value).collect::<Vec<_>>());
    client.put("after", "v", None).await.unwrap();
}

#[tokio::test]
async fn bit_flip_spares_other_keys_but_blocks_restart_until_repair() {
    let mut cluster = restored_member(None).await;
    let (data_dir, repaired_dir) = (cluster.members()[0].data_dir(), cluster.dir().join("repaired"));
    let (sst, byte) = flip_sst_bits(&cluster, 1 << 6);
    let corrupt = fs::read(&sst).unwrap();
    let mut client = cluster.client().await.unwrap();
    client.get("key ", Some(GetOptions::new().with_prefix())).await.unwrap_err();
    cluster.member(0).running().unwrap().wait_for_log("etcdutl repair").await.unwrap();
    for number in [0, KEYS - 2] {
        assert_eq!(client.get(key(number), None).await.unwrap().kvs()[0].value_str().unwrap(), value(number));
    }
    cluster.member(0).terminate().await.unwrap();
    let message = startup_error(&mut cluster, &data_dir).await;
    assert!(message.contains("etcdutl repair"), "{message}");
    assert!(fs::read(&sst).unwrap() == corrupt);

    let message = repair(&data_dir, &repaired_dir, &[]).await.success().unwrap();
    let file = sst.strip_prefix(&data_dir).unwrap().display();
    assert!(message.starts_with(&format!("Corrected bit 6 of byte {byte} in {file}\n")), "{message}");
    check_serves_all(&mut cluster, &repaired_dir).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn repair_fixes_sst_block_footer_and_manifest_from_read_only_disk() {
    let (mut cluster, data_dir, repaired_dir) = crashed_member().await;
    let (sst, _) = flip_sst_bits(&cluster, 1);
    flip(&sst, sst.metadata().unwrap().len() - 20, 2);
    let db_dir = sst.parent().unwrap();
    flip(&db_dir.join(fs::read_to_string(db_dir.join("CURRENT")).unwrap().trim_end()), 9, 4);
    let readable = Volume::read_only(&data_dir, cluster.dir()).await.unwrap();
    let message = repair(&readable.path(), &repaired_dir, &[]).await.success().unwrap();
    assert_eq!(message.matches("Corrected bit").count(), 3, "{message}");
    assert!(message.contains(&format!("start the member with --data-dir {}.", repaired_dir.display())), "{message}");
    check_serves_all(&mut cluster, &repaired_dir).await;
}

#[tokio::test]
async fn repair_leaves_source_data_dir_and_wal_dir_unchanged() {
    let wal_dir = tempfile::tempdir().unwrap();
    let mut cluster = restored_member(Some(wal_dir.path())).await;
    cluster.member(0).kill().unwrap();
    let (data_dir, repaired_dir) = (cluster.members()[0].data_dir(), cluster.dir().join("repaired"));
    flip_sst_bits(&cluster, 1);
    let before = [files(&data_dir), files(wal_dir.path())];
    let message = repair(&data_dir, &cluster.dir().join("partial"), &[]).await.success().unwrap();
    assert!(message.contains("the copy has no WAL"), "{message}");
    let message =
        repair(&data_dir, &repaired_dir, &["--wal-dir", wal_dir.path().to_str().unwrap()]).await.success().unwrap();
    assert!(message.contains("without --wal-dir"), "{message}");
    cluster.member(0).flag("--wal-dir=");
    check_serves_all(&mut cluster, &repaired_dir).await;
    assert!([files(&data_dir), files(wal_dir.path())] == before);
}

#[tokio::test]
async fn repair_of_multi_bit_corruption_fails_without_output_dir() {
    let (cluster, data_dir, repaired_dir) = crashed_member().await;
    let (sst, _) = flip_sst_bits(&cluster, 0b11);
    let before = files(&data_dir);
    let output = repair(&data_dir, &repaired_dir, &[]).await;
    assert_fails(&output, "the store can't be repaired");
    assert_fails(&output, sst.to_str().unwrap());
    assert!(!repaired_dir.exists() && files(&data_dir) == before);
}

#[tokio::test]
async fn interrupted_repair_blocks_startup_and_can_be_rerun() {
    let (mut cluster, data_dir, repaired_dir) = crashed_member().await;
    repair(&data_dir, &repaired_dir, &[]).await.success().unwrap();
    // Simulate a crash before the repair's final rename.
    fs::rename(repaired_dir.join("member"), repaired_dir.join("member.restoring")).unwrap();
    let message = startup_error(&mut cluster, &repaired_dir).await;
    assert!(message.contains("didn't finish"), "{message}");
    let message = repair(&data_dir, &repaired_dir, &[]).await.success().unwrap();
    assert!(message.starts_with("The store is not corrupt"), "{message}");
    check_serves_all(&mut cluster, &repaired_dir).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn repair_rejects_unusable_source_or_output_dir() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let (data_dir, repaired_dir) = (cluster.members()[0].data_dir(), cluster.dir().join("repaired"));
    assert_fails(&repair(&data_dir, &repaired_dir, &[]).await, "is in use by another process");
    cluster.member(0).terminate().await.unwrap();
    let before = files(&data_dir);
    assert_fails(&repair(&data_dir, &data_dir.join("new"), &[]).await, "must not be inside each other");
    let other = tempfile::tempdir().unwrap();
    fs::write(other.path().join("mine"), "").unwrap();
    assert_fails(&repair(&data_dir, other.path(), &[]).await, "is not an empty directory");
    assert_fails(&repair(other.path(), &repaired_dir, &[]).await, "only a data directory with Quorate's store");
    let small = Volume::tmpfs(cluster.dir(), 8).await.unwrap();
    assert_fails(&repair(&data_dir, &small.path().join("new"), &[]).await, "the copy needs");
    assert_eq!(fs::read_dir(small.path()).unwrap().count(), 0);
    assert!(!repaired_dir.exists() && !data_dir.join("new").exists() && files(&data_dir) == before);
}
