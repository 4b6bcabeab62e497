//! Randomly corrupts one member's data directory under write load. No response may be wrong, no acknowledged write may
//! be lost, and the member must recover automatically.
//!
//! `QUORATE_E2E_LOSSES=500` sets the number of injected faults. The small default is only a smoke test.
//! `QUORATE_E2E_SEED=7` replays the random choices of a run.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use etcd_client::GetOptions;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Look};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;

use crate::recovery::damage::{copy, copy_between_runs, ids, put_back, until_vote};

const REPAIR_LIMIT: Duration = Duration::from_secs(60);
/// A new cluster is started after this many faults, so that both short and long WALs are tested.
const PER_CLUSTER: u32 = 10;

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).map_or(otherwise, |number| number.parse().unwrap())
}

/// Writes keys one after the other and counts the acknowledged ones. Each value can be computed from its key.
struct Writing {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

fn value(key: u64) -> String {
    format!("{key:08}").repeat(20)
}

impl Writing {
    fn start(endpoints: Vec<String>) -> Writing {
        let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopped, written) = (stop.clone(), acknowledged.clone());
        let task = tokio::spawn(async move {
            let mut at = 0;
            while !stopped.load(Ordering::Relaxed) {
                let next = written.load(Ordering::Relaxed);
                let put = async {
                    let mut client =
                        quorate_e2e::member::connect(&endpoints[at % endpoints.len()..][..1]).await.ok()?;
                    for key in next.. {
                        client.put(format!("{key:08}"), value(key), None).await.ok()?;
                        written.store(key + 1, Ordering::Relaxed);
                        if stopped.load(Ordering::Relaxed) {
                            break;
                        }
                    }
                    Some(())
                };
                // After a timeout, the next member is tried.
                let _ = tokio::time::timeout(Duration::from_secs(5), put).await;
                at += 1;
            }
        });
        Writing { stop, acknowledged, task }
    }

    async fn end(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
        self.acknowledged.load(Ordering::Relaxed)
    }
}

/// Returns the files of the WAL and the store, except RocksDB's purely informational files.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![folder.join("member/wal"), folder.join("member/store")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let entry = entry.unwrap();
            let (path, name) = (entry.path(), entry.file_name().into_string().unwrap());
            if path.is_dir() {
                folders.push(path);
            } else if path.metadata().unwrap().len() > 0
                && !["LOG", "OPTIONS", "IDENTITY"].iter().any(|idle| name.starts_with(idle))
            {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

/// Returns the length of a preallocated file without its trailing zeros.
fn used(path: &Path) -> u64 {
    fs::read(path).unwrap().iter().rposition(|byte| *byte != 0).map_or(1, |last| last as u64 + 1)
}

/// Injects a random fault into a stopped member's data directory, and returns its description.
fn damage(folder: &Path, older: Option<&Path>, random: &mut StdRng) -> String {
    let kind = random.random_range(0..if older.is_some() { 5 } else { 4 });
    if let (4, Some(older)) = (kind, older) {
        put_back(older, folder);
        return "an older copy of the directory".to_owned();
    }
    let path = files(folder).choose(random).unwrap().clone();
    let name = path.strip_prefix(folder).unwrap().display().to_string();
    let used = used(&path);
    let at = random.random_range(0..used);
    let file = OpenOptions::new().read(true).write(true).open(&path).unwrap();
    match kind {
        0 => {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at).unwrap();
            file.write_all_at(&[byte[0] ^ (1 << random.random_range(0..8))], at).unwrap();
            format!("a flipped bit at byte {at} of {used} of {name}")
        }
        1 => {
            file.set_len(at).unwrap();
            format!("{name} cut at byte {at} of {used}")
        }
        2 => {
            let length = random.random_range(1..=used - at);
            file.write_all_at(&vec![0; length as usize], at).unwrap();
            format!("{length} zeros at byte {at} of {used} of {name}")
        }
        _ => {
            fs::remove_file(path).unwrap();
            format!("{name} missing")
        }
    }
}

/// Checks that a member has all acknowledged writes and returns the right values.
async fn check(cluster: &Cluster, at: usize, acknowledged: u64, said: &str) {
    let mut client = cluster.members()[at].client().await.unwrap();
    let found = client.get("", Some(GetOptions::new().with_all_keys())).await.unwrap();
    for pair in found.kvs() {
        let key: u64 = pair.key_str().unwrap().parse().unwrap();
        assert_eq!(pair.value_str().unwrap(), value(key), "{said}: member {at} returned a wrong value");
    }
    let count = found.kvs().len() as u64;
    assert!(count >= acknowledged, "{said}: member {at} has {count} of {acknowledged} acknowledged writes");
}

#[tokio::test]
#[ignore = "needs time"]
async fn randomly_corrupted_member_recovers_from_peers() {
    let count = number("QUORATE_E2E_LOSSES", 5) as u32;
    let seed = number("QUORATE_E2E_SEED", rand::random());
    println!("QUORATE_E2E_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut unrepaired = Vec::new();
    for first in (0..count).step_by(PER_CLUSTER as usize) {
        let flags = ["--snapshot-count=200", "--snapshot-catchup-entries=50"];
        let builder = flags.into_iter().fold(Cluster::builder(Flavour::Quorate, 3), |builder, flag| builder.flag(flag));
        let mut cluster = builder.start().await.unwrap();
        let writing = Writing::start(cluster.endpoints());
        for _ in first..count.min(first + PER_CLUSTER) {
            let (victim, before) = (random.random_range(0..3), ids(&cluster).await);
            let folder = cluster.members()[victim].data_dir();
            let older = cluster.folder().join("older");
            if random.random_bool(0.3) {
                copy_between_runs(&mut cluster, victim).await;
            }
            more(&writing, random.random_range(20..300)).await;
            match random.random_bool(0.5) {
                true => cluster.member(victim).kill().unwrap(),
                false => drop(cluster.member(victim).terminate().await.unwrap()),
            }
            let said = damage(&folder, older.exists().then_some(&older), &mut random);
            let _ = fs::remove_dir_all(&older);
            println!("member {victim}: {said}");
            let begun = Instant::now();
            cluster.launch(victim).unwrap();
            if let Err(error) = repaired(&mut cluster, victim).await {
                println!(
                    "not repaired: {error}\n{}",
                    cluster.member(victim).running().map_or_else(|e| e.to_string(), |p| p.log())
                );
                unrepaired.push(said);
                break;
            }
            println!("repaired after {:.1?}", begun.elapsed());
            until_vote(&mut cluster, victim, &before).await;
            let acknowledged = writing.acknowledged.load(Ordering::Relaxed);
            for at in 0..3 {
                check(&cluster, at, acknowledged, &said).await;
            }
        }
        writing.end().await;
    }
    assert!(
        unrepaired.len() * 20 <= count as usize,
        "{} of {count} weren't repaired: {unrepaired:#?}",
        unrepaired.len()
    );
}

async fn more(writing: &Writing, writes: u64) {
    let wanted = writing.acknowledged.load(Ordering::Relaxed) + writes;
    wait::until("more writes", REPAIR_LIMIT, async || {
        let acknowledged = writing.acknowledged.load(Ordering::Relaxed);
        Ok(if acknowledged >= wanted { Look::Yes(()) } else { Look::NotYet(acknowledged.to_string()) })
    })
    .await
    .unwrap();
}

/// Waits until a member serves a linearizable read.
async fn repaired(cluster: &mut Cluster, at: usize) -> Result<(), quorate_e2e::Error> {
    let member = cluster.member(at);
    wait::until("a repaired member", REPAIR_LIMIT, async || {
        member.running()?.must_run()?;
        let asked = async { member.client().await?.get("0", None).await.map_err(quorate_e2e::Error::client("get")) };
        Ok(match tokio::time::timeout(Duration::from_secs(2), asked).await {
            Ok(Ok(_)) => Look::Yes(()),
            Ok(Err(error)) => Look::NotYet(error.to_string()),
            Err(_) => Look::NotYet("no response".to_owned()),
        })
    })
    .await
}

/// A single member may refuse to start, but must never serve wrong data.
#[tokio::test]
#[ignore = "needs time"]
async fn randomly_corrupted_single_member_keeps_all_data_or_exits() {
    let count = number("QUORATE_E2E_LOSSES", 5);
    let seed = number("QUORATE_E2E_SEED", rand::random());
    println!("QUORATE_E2E_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let writing = Writing::start(cluster.endpoints());
    more(&writing, 300).await;
    cluster.member(0).terminate().await.unwrap();
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    more(&writing, 300).await;
    cluster.member(0).kill().unwrap();
    let acknowledged = writing.end().await;
    let folder = cluster.members()[0].data_dir();
    let whole = cluster.folder().join("whole");
    copy(&folder, &whole);
    for _ in 0..count {
        copy(&whole, &folder);
        let said = damage(&folder, None, &mut random);
        println!("{said}");
        cluster.launch(0).unwrap();
        let member = cluster.member(0);
        let serves = wait::until("the member to serve or exit", REPAIR_LIMIT, async || {
            if member.running()?.ended()?.is_some() {
                return Ok(Look::Yes(false));
            }
            let answer = member.client().await?.get("0", None).await;
            Ok(answer.map_or_else(|error| Look::NotYet(error.to_string()), |_| Look::Yes(true)))
        })
        .await
        .unwrap();
        if serves {
            check(&cluster, 0, acknowledged, &said).await;
        }
        cluster.member(0).kill().unwrap();
    }
}
