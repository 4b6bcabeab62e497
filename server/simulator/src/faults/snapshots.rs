//! Injects faults into snapshot transfers, and checks installed snapshots against the history.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use quorate_format::position::Position;
use quorate_proto::EncodedKeyValue;
use quorate_proto::served::etcdserverpb::RangeRequest;
use quorate_store::Store;

use crate::checks::Checks;
use crate::checks::history::History;
use crate::cluster::Cluster;
use crate::environment::disk::Space;
use crate::event_queue::Event;
use crate::faults::nemesis::Nemesis;
use crate::member::Crash;
use crate::member::process::Components;
use crate::random::Random;
use crate::trace::Actor;
use crate::{Id, Time};

/// Slightly more than the number of disk operations needed to receive and install a snapshot.
const INSTALL_OPERATIONS: u64 = 80;
/// Maximum interval between arming two snapshot faults.
const MAX_FAULT_INTERVAL: Duration = Duration::from_secs(4);

pub struct SnapshotFaults {
    random: Random,
    /// Machines whose next snapshot will be interrupted.
    armed: BTreeSet<Id>,
    progress: BTreeMap<Id, StoreProgress>,
}

/// A fault during a snapshot transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The process crashes between two random disk operations.
    Crash,
    FullDisk,
    FailedSync,
    CutLinks,
    /// A bit flips in an SST file that is about to be sent.
    FlippedBit,
}

/// A store's applied index and last installed snapshot at the previous check.
#[derive(Default)]
struct StoreProgress {
    applied: u64,
    installed: Option<Position>,
}

impl SnapshotFaults {
    pub fn new(random: Random) -> Self {
        Self { random, armed: BTreeSet::new(), progress: BTreeMap::new() }
    }

    /// Chooses a machine whose next snapshot will be interrupted.
    pub fn arm_random_member(&mut self, cluster: &mut Cluster) {
        let pause = self.random.duration(Duration::from_millis(100), MAX_FAULT_INTERVAL);
        cluster.event_queue.schedule(cluster.now + pause, Event::ArmSnapshotFault);
        let running = cluster.running();
        if cluster.phase.is_recovery {
            self.armed.clear();
        } else if let Some(host) = self.random.pick(&running) {
            self.interrupt_next_snapshot(host);
        }
    }

    pub fn interrupt_next_snapshot(&mut self, host: Id) {
        self.armed.insert(host);
    }

    /// Injects a fault into a snapshot that `host` is sending or receiving, if that machine was selected for one.
    /// Recovery phases are exempt, unless the member's disk was rolled back: that fault occurs only in the final
    /// recovery phase.
    pub fn interrupt_snapshot(
        &mut self,
        cluster: &mut Cluster,
        host: Id,
        is_rolled_back: bool,
        nemesis: &Nemesis,
    ) -> Result<(), String> {
        let is_recovery = cluster.phase.is_recovery;
        if !self.armed.contains(&host) || is_recovery && !is_rolled_back {
            return Ok(());
        }
        let has_snapshot = cluster.members.get(&host).is_some_and(|member| member.disk.has_snapshot());
        if !has_snapshot || nemesis.awaited_snapshot().is_some() {
            return Ok(());
        }
        let may_lose_data = !is_recovery && cluster.tolerates_data_loss();
        let Some(member) = cluster.members.get_mut(&host) else { return Ok(()) };
        self.armed.remove(&host);
        let random = &mut self.random;
        let heal_at = cluster.now + random.duration(Duration::from_millis(100), Duration::from_secs(3));
        let fault = match random.below(10) {
            _ if is_recovery => Fault::Crash,
            0..2 if may_lose_data && member.disk.outgoing_snapshot().is_some() => Fault::FlippedBit,
            0..6 => Fault::Crash,
            6 => Fault::FullDisk,
            7 => Fault::FailedSync,
            _ => Fault::CutLinks,
        };
        match fault {
            Fault::Crash => member.disk.crash_after(random.below(INSTALL_OPERATIONS)),
            Fault::FailedSync => member.disk.fail_next_sync(),
            Fault::FullDisk => {
                member.disk.set_space(Space::Nothing);
                cluster.event_queue.schedule(heal_at, Event::HealDisk(host));
            }
            Fault::FlippedBit => {
                if member.disk.corrupt_outgoing_snapshot().map_err(|error| format!("flipping a bit: {error}"))? {
                    member.mark_corrupt();
                }
            }
            Fault::CutLinks => cut_links(cluster, host, heal_at),
        }
        cluster.log(Actor::Nemesis, format_args!("the snapshot of member {host} is interrupted: {fault:?}"));
        cluster.count_fault("interrupted snapshots");
        Ok(())
    }

    /// Crashes a member whose disk has reached the crash point of [`Fault::Crash`], and schedules its restart.
    pub fn crash_interrupted(&mut self, cluster: &mut Cluster, host: Id) {
        let random = &mut self.random;
        let crash = if random.chance(50) { Crash::Killed } else { Crash::PowerLoss };
        let heal_at = cluster.now + random.duration(Duration::from_millis(5), Duration::from_secs(1));
        cluster.log(Actor::Nemesis, format_args!("member {host}: {crash:?}, between two operations of its disk"));
        cluster.crash(host, crash);
        cluster.event_queue.schedule(heal_at, Event::Restart(host));
    }

    /// Checks the whole store against the history if it has installed a snapshot since the last call.
    pub fn check_snapshot(
        &mut self,
        cluster: &mut Cluster,
        checks: &mut Checks,
        nemesis: &mut Nemesis,
        host: Id,
        components: &Components,
    ) -> Result<(), String> {
        let applied = components.store.applied().index;
        let progress = self.progress.entry(host).or_default();
        if std::mem::replace(&mut progress.applied, applied) == applied {
            return Ok(());
        }
        let installed = components.store.installed_snapshot().map_err(|error| error.to_string())?;
        let before = std::mem::replace(&mut progress.installed, installed);
        let Some(position) = installed.filter(|_| installed != before) else { return Ok(()) };
        cluster.log(Actor::Member(host), format_args!("has installed a snapshot of entry {position}"));
        cluster.count_fault("installed snapshots");
        nemesis.on_snapshot_installed(cluster, host);
        // The snapshot has replaced the store, so check all of its uncompacted revisions again.
        checks.reset_member(host);
        checks.check_member(host, components)?;
        compare_keys(&components.store, &checks.history)
    }
}

fn cut_links(cluster: &mut Cluster, host: Id, heal_at: Time) {
    let others: Vec<Id> = cluster.members.keys().copied().filter(|other| *other != host).collect();
    cluster.partition_until(host, &others, heal_at);
}

/// Returns whether a member has applied a compaction, but not yet removed all of its rows.
pub fn is_compacting(cluster: &Cluster) -> bool {
    let mut members = cluster.members.values().filter_map(|member| member.components());
    members.any(|member| member.store.wait_compaction(member.store.compact_revision()).now_or_never().is_none())
}

/// Checks that members with the same applied entries have the same rows. All of their compactions must be finished.
pub fn compare_stores(cluster: &Cluster) -> Result<(), String> {
    let mut hashes = BTreeMap::new();
    for (host, components) in cluster.members.iter().filter_map(|(host, member)| Some((*host, member.components()?))) {
        let (applied, hash) = (components.store.applied(), components.store.hash().map_err(|error| error.to_string())?);
        let (other, known) = *hashes.entry(applied).or_insert((host, hash));
        if known != hash {
            return Err(format!("the stores of the members {other} and {host} differ after entry {applied}"));
        }
    }
    Ok(())
}

/// Compares all keys of a store with the history.
fn compare_keys(store: &Store, history: &History) -> Result<(), String> {
    let all = Bytes::from_static(b"\0");
    let request = RangeRequest { key: all.clone(), range_end: all, ..Default::default() };
    let reply = store.range(&request).map_err(|error| error.to_string())?;
    let found = reply.kvs.iter().map(EncodedKeyValue::decode).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| error.to_string())?;
    history
        .check_keyspace(store.revision(), &found)
        .map_err(|reason| format!("it has installed a wrong snapshot: {reason}"))
}
