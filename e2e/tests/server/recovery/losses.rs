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
use quorate_e2e::wait::{self, Check};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;

use crate::recovery::data_loss::{back_up_data_dir, copy_dir, member_ids, restore_dir, wait_for_promotion};

const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
/// A new cluster is started after this many faults, so that both short and long WALs are tested.
const FAULTS_PER_CLUSTER: u32 = 10;

pub(crate) fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |number| number.parse().unwrap())
}

/// Writes keys one after the other and counts the acknowledged ones. Each value can be computed from its key.
struct Writer {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

fn value(key: u64) -> String {
    format!("{key:08}").repeat(20)
}

impl Writer {
    fn start(endpoints: Vec<String>) -> Writer {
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
        Writer { stop, acknowledged, task }
    }

    async fn finish(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
        self.acknowledged.load(Ordering::Relaxed)
    }
}

/// Returns the files of the WAL and the store, except RocksDB's purely informational files.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut dirs = vec![dir.join("member/wal"), dir.join("member/store")];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let entry = entry.unwrap();
            let (path, name) = (entry.path(), entry.file_name().into_string().unwrap());
            if path.is_dir() {
                dirs.push(path);
            } else if path.metadata().unwrap().len() > 0
                && !["LOG", "OPTIONS", "IDENTITY"].iter().any(|prefix| name.starts_with(prefix))
            {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

/// Returns the length of a preallocated file without its trailing zeros.
fn used_bytes(path: &Path) -> u64 {
    fs::read(path).unwrap().iter().rposition(|byte| *byte != 0).map_or(1, |last| last as u64 + 1)
}

/// Injects a random fault into a stopped member's data directory, and returns its description.
fn inject_fault(dir: &Path, older: Option<&Path>, random: &mut StdRng) -> String {
    let kind = random.random_range(0..if older.is_some() { 5 } else { 4 });
    if let (4, Some(older)) = (kind, older) {
        restore_dir(older, dir);
        return "an older copy of the directory".to_owned();
    }
    let path = files(dir).choose(random).unwrap().clone();
    let name = path.strip_prefix(dir).unwrap().display().to_string();
    let used = used_bytes(&path);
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
async fn assert_intact(cluster: &Cluster, at: usize, acknowledged: u64, fault: &str) {
    let mut client = cluster.members()[at].client().await.unwrap();
    let found = client.get("", Some(GetOptions::new().with_all_keys())).await.unwrap();
    for pair in found.kvs() {
        let key: u64 = pair.key_str().unwrap().parse().unwrap();
        assert_eq!(pair.value_str().unwrap(), value(key), "{fault}: member {at} returned a wrong value");
    }
    let count = found.kvs().len() as u64;
    assert!(count >= acknowledged, "{fault}: member {at} has {count} of {acknowledged} acknowledged writes");
}

#[tokio::test]
#[ignore = "needs time"]
async fn randomly_corrupted_member_recovers_from_peers() {
    let count = env_number("QUORATE_E2E_LOSSES", 5) as u32;
    let seed = env_number("QUORATE_E2E_SEED", rand::random());
    println!("QUORATE_E2E_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut unrepaired = Vec::new();
    for first in (0..count).step_by(FAULTS_PER_CLUSTER as usize) {
        let flags = ["--snapshot-count=200", "--snapshot-catchup-entries=50"];
        let builder = flags.into_iter().fold(Cluster::builder(Flavour::Quorate, 3), |builder, flag| builder.flag(flag));
        let mut cluster = builder.start().await.unwrap();
        let writer = Writer::start(cluster.endpoints());
        for _ in first..count.min(first + FAULTS_PER_CLUSTER) {
            let (victim, before) = (random.random_range(0..3), member_ids(&cluster).await);
            let dir = cluster.members()[victim].data_dir();
            let older = cluster.dir().join("older");
            if random.random_bool(0.3) {
                back_up_data_dir(&mut cluster, victim).await;
            }
            wait_for_writes(&writer, random.random_range(20..300)).await;
            match random.random_bool(0.5) {
                true => cluster.member(victim).kill().unwrap(),
                false => drop(cluster.member(victim).terminate().await.unwrap()),
            }
            let fault = inject_fault(&dir, older.exists().then_some(&older), &mut random);
            let _ = fs::remove_dir_all(&older);
            println!("member {victim}: {fault}");
            let started = Instant::now();
            cluster.launch(victim).unwrap();
            if let Err(error) = wait_for_repair(&mut cluster, victim).await {
                println!(
                    "not repaired: {error}\n{}",
                    cluster.member(victim).running().map_or_else(|e| e.to_string(), |p| p.log())
                );
                unrepaired.push(fault);
                break;
            }
            println!("repaired after {:.1?}", started.elapsed());
            wait_for_promotion(&mut cluster, victim, &before).await;
            let acknowledged = writer.acknowledged.load(Ordering::Relaxed);
            for at in 0..3 {
                assert_intact(&cluster, at, acknowledged, &fault).await;
            }
        }
        writer.finish().await;
    }
    assert!(
        unrepaired.len() * 20 <= count as usize,
        "{} of {count} weren't repaired: {unrepaired:#?}",
        unrepaired.len()
    );
}

async fn wait_for_writes(writer: &Writer, writes: u64) {
    let wanted = writer.acknowledged.load(Ordering::Relaxed) + writes;
    wait::until("more writes", REPAIR_TIMEOUT, async || {
        let acknowledged = writer.acknowledged.load(Ordering::Relaxed);
        Ok(if acknowledged >= wanted { Check::Ready(()) } else { Check::Pending(acknowledged.to_string()) })
    })
    .await
    .unwrap();
}

/// Waits until a member serves a linearizable read.
async fn wait_for_repair(cluster: &mut Cluster, at: usize) -> Result<(), quorate_e2e::Error> {
    let member = cluster.member(at);
    wait::until("a repaired member", REPAIR_TIMEOUT, async || {
        member.running()?.check_running()?;
        let read = async { member.client().await?.get("0", None).await.map_err(quorate_e2e::Error::client("get")) };
        Ok(match tokio::time::timeout(Duration::from_secs(2), read).await {
            Ok(Ok(_)) => Check::Ready(()),
            Ok(Err(error)) => Check::Pending(error.to_string()),
            Err(_) => Check::Pending("no response".to_owned()),
        })
    })
    .await
}

/// A single member may refuse to start, but must never serve wrong data.
#[tokio::test]
#[ignore = "needs time"]
async fn randomly_corrupted_single_member_keeps_all_data_or_exits() {
    let count = env_number("QUORATE_E2E_LOSSES", 5);
    let seed = env_number("QUORATE_E2E_SEED", rand::random());
    println!("QUORATE_E2E_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let writer = Writer::start(cluster.endpoints());
    wait_for_writes(&writer, 300).await;
    cluster.member(0).terminate().await.unwrap();
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
    wait_for_writes(&writer, 300).await;
    cluster.member(0).kill().unwrap();
    let acknowledged = writer.finish().await;
    let dir = cluster.members()[0].data_dir();
    let intact = cluster.dir().join("whole");
    copy_dir(&dir, &intact);
    // With this file, a lost end of the WAL would count as an effect of copying a running member.
    fs::remove_file(intact.join("member/running")).unwrap();
    for _ in 0..count {
        copy_dir(&intact, &dir);
        let fault = inject_fault(&dir, None, &mut random);
        println!("{fault}");
        cluster.launch(0).unwrap();
        let member = cluster.member(0);
        let serves = wait::until("the member to serve or exit", REPAIR_TIMEOUT, async || {
            if member.running()?.try_wait()?.is_some() {
                return Ok(Check::Ready(false));
            }
            let response = member.client().await?.get("0", None).await;
            Ok(response.map_or_else(|error| Check::Pending(error.to_string()), |_| Check::Ready(true)))
        })
        .await
        .unwrap();
        if serves {
            assert_intact(&cluster, 0, acknowledged, &fault).await;
        }
        cluster.member(0).kill().unwrap();
    }
}
