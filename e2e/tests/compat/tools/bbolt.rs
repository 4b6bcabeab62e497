//! Lets the real bbolt library delete from and write to the database files that Quorate writes for etcd.

use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::Command;

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::cluster::Cluster;
use quorate_format::bbolt::{Reader, RowWriter};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Size of the key of a row in the bucket `key`.
const REVISION_BYTES: usize = 17;
/// Number of children that fit into a branch with such keys.
const BRANCH_CHILDREN: usize = 123;

async fn run_bbolt(file: &Path, seed: u64) -> Output {
    let tool = Ctl::new(binaries::tool("bbolt-exercise").unwrap());
    tool.run(&[file.to_str().unwrap(), &seed.to_string()]).await.unwrap()
}

/// Asserts that bbolt can change the file, and wouldn't write a smaller one. Returns the number of its rows.
async fn assert_sound(file: &Path, seed: u64) -> usize {
    let reader = Reader::open(file).unwrap();
    // bbolt stores small buckets within the root page.
    let slack_bytes = 4096 * reader.buckets().unwrap().len() as u64 + reader.size_bytes() / 100;
    let output = run_bbolt(file, seed).await.success().unwrap();
    let (rows, reference_bytes) = output.trim().split_once(' ').unwrap();
    let (size_bytes, reference_bytes) = (reader.size_bytes(), reference_bytes.parse::<u64>().unwrap());
    assert!(size_bytes <= reference_bytes + slack_bytes, "{size_bytes} bytes, but bbolt needs {reference_bytes}");
    rows.parse().unwrap()
}

/// Returns the number of rows, the size of the keys and the sizes of the values of each file.
fn shapes(random: &mut StdRng) -> Vec<(usize, usize, RangeInclusive<usize>)> {
    // Four of these keys fill a node, so the files have up to four levels, with every remainder on each.
    let mut shapes: Vec<_> = (0..70).map(|rows| (rows, 1000, 0..=0)).collect();
    for (leaf_rows, value_bytes) in [(1, 4000), (2, 2000), (3, 2600), (4, 4200), (30, 100)] {
        let around_full_branch = (0..3).map(|more| (BRANCH_CHILDREN + more) * leaf_rows);
        shapes.extend(around_full_branch.map(|rows| (rows, REVISION_BYTES, value_bytes..=value_bytes)));
    }
    shapes.extend((0..40).map(|_| {
        let key_bytes = [8, REVISION_BYTES, REVISION_BYTES, 300, 5000][random.random_range(0..5)];
        let longest = random.random_range(0..1 << 16) >> random.random_range(0..10);
        let rows = random.random_range(1..(2 << 20) / (200 + key_bytes + longest));
        (rows, key_bytes, if random.random() { 0 } else { longest }..=longest)
    }));
    shapes
}

#[tokio::test]
async fn bbolt_changes_files_of_any_size_and_value_length() {
    let seed = std::env::var("QUORATE_E2E_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut random, dir) = (StdRng::seed_from_u64(seed), tempfile::tempdir().unwrap());
    let path = dir.path().join("db");
    for (rows, key_bytes, value_bytes) in shapes(&mut random) {
        println!("seed {seed}: {rows} rows, keys of {key_bytes} bytes, values of {value_bytes:?} bytes");
        let mut writer = RowWriter::create(File::create(&path).unwrap()).unwrap();
        writer.begin("key").unwrap();
        for row in 0..rows {
            let value = vec![row as u8; random.random_range(value_bytes.clone())];
            writer.put("key", format!("{row:0key_bytes$}").as_bytes(), &value).unwrap();
        }
        writer.finish().unwrap();
        assert_eq!(assert_sound(&path, seed).await, rows);
    }
}

#[tokio::test]
async fn snapshot_and_revert_are_sound_with_rows_larger_than_page() {
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for number in 0..=BRANCH_CHILDREN {
        client.put(format!("key{number}"), "x".repeat(4200), None).await.unwrap();
    }
    let (snapshot, data_dir) = (cluster.dir().join("snapshot.db"), cluster.member(0).data_dir());
    let etcdctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    etcdctl.run(&["snapshot", "save", snapshot.to_str().unwrap()]).await.unwrap().success().unwrap();
    cluster.kill_all().unwrap();
    let revert = ["takeover", "revert", "--to=3.7", "--data-dir", data_dir.to_str().unwrap()];
    Ctl::etcdutl(Flavour::Quorate).unwrap().run(&revert).await.unwrap().success().unwrap();
    for file in [snapshot, data_dir.join("member/snap/db")] {
        assert!(assert_sound(&file, 1).await > BRANCH_CHILDREN);
    }
}

/// The sample has `snapshot.db` and `backups/` from release cec0e9d6, with the keys of the previous test.
#[tokio::test]
async fn earlier_snapshot_and_backup_with_single_child_branch_give_sound_files() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let run = |program: &Path, line: &str| {
        let output = Command::new(program).args(line.split(' ')).current_dir(dir).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    fs::copy(binaries::repository().join("e2e/samples/single-child-branch.tgz"), dir.join("sample.tgz")).unwrap();
    run(Path::new("tar"), "--extract --file sample.tgz");
    let [ours, theirs] = [Flavour::Quorate, Flavour::Upstream].map(|flavour| flavour.etcdutl().unwrap());
    let (backup, store) = (binaries::backup().unwrap(), format!("--store=file://{}/backups", dir.display()));

    run(&ours, "snapshot restore snapshot.db --data-dir=restored");
    let member = "--name=a --initial-advertise-peer-urls=http://127.0.0.1:1 --initial-cluster=a=http://127.0.0.1:1";
    run(&backup, &format!("restore {store} {member} --initial-cluster-token=new --data-dir=from-backup"));
    run(&backup, &format!("export {store} --output=exported.db"));
    run(&theirs, "snapshot restore exported.db --data-dir=from-export");
    run(&theirs, "snapshot restore snapshot.db --data-dir=defragmented");
    run(&ours, "defrag --data-dir=defragmented");
    for name in ["restored", "from-backup", "from-export", "defragmented"] {
        println!("{name}");
        assert!(assert_sound(&dir.join(name).join("member/snap/db"), 1).await > BRANCH_CHILDREN);
    }

    assert!(run(&ours, "snapshot status snapshot.db").contains("branch page with one child"));
    assert_eq!(run(&ours, "snapshot status exported.db"), "");
    let unchanged = run_bbolt(&dir.join("snapshot.db"), 1).await;
    assert!(unchanged.stderr.contains("parent must have at least 2 children"), "{unchanged:?}");
}
