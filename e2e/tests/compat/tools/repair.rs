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
fn check_refused(output: &Output, reason: &str) {
    assert!(output.code == 1 && output.stderr.contains(reason), "{output:?}");
}

/// Returns a running member whose WAL can't rebuild its store, because it was restored from a snapshot. It has one more key than the snapshot.
async fn restored(wal_dir: Option<&Path>) -> Cluster {
    let source = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut client = source.client().await.unwrap();
    for number in 0..KEYS - 1 {
        client.put(key(number), value(number), None).await.unwrap();
    }
    let snapshot = source.folder().join("snapshot.db").display().to_string();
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

/// Kills a member from [`restored`], so that its last key is only in the WAL. Returns it with its data directory and a
/// path for the repaired copy.
async fn killed() -> (Cluster, PathBuf, PathBuf) {
    let mut cluster = restored(None).await;
    cluster.member(0).kill().unwrap();
    let (data_dir, new) = (cluster.members()[0].data_dir(), cluster.folder().join("repaired"));
    (cluster, data_dir, new)
}

fn flip(path: &Path, byte: u64, bits: u8) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut found = [0];
    file.read_exact_at(&mut found, byte).unwrap();
    file.write_all_at(&[found[0] ^ bits], byte).unwrap();
}

/// Flips bits in a data block of the largest SST file. Returns the file and the offset.
fn flip_keys(cluster: &Cluster, bits: u8) -> (PathBuf, u64) {
    let table = cluster.members()[0].largest_table().unwrap();
    let byte = table.metadata().unwrap().len() / 3;
    flip(&table, byte, bits);
    (table, byte)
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
async fn refusal(cluster: &mut Cluster, data_dir: &Path) -> String {
    cluster.member(0).flag(format!("--data-dir={}", data_dir.display()));
    cluster.launch(0).unwrap();
    let process = cluster.member(0).running().unwrap();
    assert_eq!(process.end().await.unwrap().code(), Some(1));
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
    let mut cluster = restored(None).await;
    let (data_dir, new) = (cluster.members()[0].data_dir(), cluster.folder().join("repaired"));
    let (table, byte) = flip_keys(&cluster, 1 << 6);
    let damaged = fs::read(&table).unwrap();
    let mut client = cluster.client().await.unwrap();
    client.get("key ", Some(GetOptions::new().with_prefix())).await.unwrap_err();
    cluster.member(0).running().unwrap().logs("etcdutl repair").await.unwrap();
    for number in [0, KEYS - 2] {
        assert_eq!(client.get(key(number), None).await.unwrap().kvs()[0].value_str().unwrap(), value(number));
    }
    cluster.member(0).terminate().await.unwrap();
    let said = refusal(&mut cluster, &data_dir).await;
    assert!(said.contains("etcdutl repair"), "{said}");
    assert!(fs::read(&table).unwrap() == damaged);

    let said = repair(&data_dir, &new, &[]).await.success().unwrap();
    let file = table.strip_prefix(&data_dir).unwrap().display();
    assert!(said.starts_with(&format!("Corrected bit 6 of byte {byte} in {file}\n")), "{said}");
    check_serves_all(&mut cluster, &new).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn repair_fixes_sst_block_footer_and_manifest_from_read_only_disk() {
    let (mut cluster, data_dir, new) = killed().await;
    let (table, _) = flip_keys(&cluster, 1);
    flip(&table, table.metadata().unwrap().len() - 20, 2);
    let rows = table.parent().unwrap();
    flip(&rows.join(fs::read_to_string(rows.join("CURRENT")).unwrap().trim_end()), 9, 4);
    let readable = Volume::for_reading(&data_dir, cluster.folder()).await.unwrap();
    let said = repair(&readable.path(), &new, &[]).await.success().unwrap();
    assert_eq!(said.matches("Corrected bit").count(), 3, "{said}");
    assert!(said.contains(&format!("start the member with --data-dir {}.", new.display())), "{said}");
    check_serves_all(&mut cluster, &new).await;
}

#[tokio::test]
async fn repair_leaves_source_data_dir_and_wal_dir_unchanged() {
    let wal_dir = tempfile::tempdir().unwrap();
    let mut cluster = restored(Some(wal_dir.path())).await;
    cluster.member(0).kill().unwrap();
    let (data_dir, new) = (cluster.members()[0].data_dir(), cluster.folder().join("repaired"));
    flip_keys(&cluster, 1);
    let before = [files(&data_dir), files(wal_dir.path())];
    let said = repair(&data_dir, &cluster.folder().join("partial"), &[]).await.success().unwrap();
    assert!(said.contains("the copy has no WAL"), "{said}");
    let said = repair(&data_dir, &new, &["--wal-dir", wal_dir.path().to_str().unwrap()]).await.success().unwrap();
    assert!(said.contains("without --wal-dir"), "{said}");
    cluster.member(0).flag("--wal-dir=");
    check_serves_all(&mut cluster, &new).await;
    assert!([files(&data_dir), files(wal_dir.path())] == before);
}

#[tokio::test]
async fn repair_of_multi_bit_corruption_fails_without_output_dir() {
    let (cluster, data_dir, new) = killed().await;
    let (table, _) = flip_keys(&cluster, 0b11);
    let before = files(&data_dir);
    let output = repair(&data_dir, &new, &[]).await;
    check_refused(&output, "the store can't be repaired");
    check_refused(&output, table.to_str().unwrap());
    assert!(!new.exists() && files(&data_dir) == before);
}

#[tokio::test]
async fn interrupted_repair_blocks_startup_and_can_be_rerun() {
    let (mut cluster, data_dir, new) = killed().await;
    repair(&data_dir, &new, &[]).await.success().unwrap();
    // Simulate a crash before the repair's final rename.
    fs::rename(new.join("member"), new.join("member.restoring")).unwrap();
    let said = refusal(&mut cluster, &new).await;
    assert!(said.contains("didn't finish"), "{said}");
    let said = repair(&data_dir, &new, &[]).await.success().unwrap();
    assert!(said.starts_with("The store is not corrupt"), "{said}");
    check_serves_all(&mut cluster, &new).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn repair_rejects_unusable_source_or_output_dir() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let (data_dir, new) = (cluster.members()[0].data_dir(), cluster.folder().join("repaired"));
    check_refused(&repair(&data_dir, &new, &[]).await, "is in use by another process");
    cluster.member(0).terminate().await.unwrap();
    let before = files(&data_dir);
    check_refused(&repair(&data_dir, &data_dir.join("new"), &[]).await, "must not be inside each other");
    let other = tempfile::tempdir().unwrap();
    fs::write(other.path().join("mine"), "").unwrap();
    check_refused(&repair(&data_dir, other.path(), &[]).await, "is not an empty directory");
    check_refused(&repair(other.path(), &new, &[]).await, "only a data directory with Quorate's store");
    let small = Volume::make(cluster.folder(), 8).await.unwrap();
    check_refused(&repair(&data_dir, &small.path().join("new"), &[]).await, "the copy needs");
    assert_eq!(fs::read_dir(small.path()).unwrap().count(), 0);
    assert!(!new.exists() && !data_dir.join("new").exists() && files(&data_dir) == before);
}
