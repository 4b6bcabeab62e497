//! Injects faults into snapshot transfers, and checks installed snapshots against the history.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_proto::EncodedKeyValue;
use quorate_proto::served::etcdserverpb::RangeRequest;
use quorate_store::Store;

use crate::agenda::Event;
use crate::checks::Checks;
use crate::checks::ledger::Ledger;
use crate::cluster::Cluster;
use crate::environment::disk::Space;
use crate::faults::fate::Fate;
use crate::member::Death;
use crate::member::process::Parts;
use crate::random::Random;
use crate::trace::Actor;
use crate::{Id, Time};

/// Slightly more than the number of disk operations needed to receive and install a snapshot.
const OPERATIONS: u64 = 80;
/// Maximum interval between arming two snapshot faults.
const PAUSE: Duration = Duration::from_secs(4);

pub struct Snapshots {
    random: Random,
    /// Machines whose next snapshot will be interrupted.
    interrupted_next: BTreeSet<Id>,
    seen: BTreeMap<Id, Seen>,
}

/// A fault during a snapshot transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The process crashes between two random disk operations.
    End,
    FullDisk,
    FailedSync,
    CutLinks,
    /// A bit flips in an SST file that is about to be sent.
    FlippedBit,
}

/// A store's applied index and last installed snapshot at the previous check.
#[derive(Default)]
struct Seen {
    applied: u64,
    installed: Option<Position>,
}

impl Snapshots {
    pub fn new(random: Random) -> Self {
        Self { random, interrupted_next: BTreeSet::new(), seen: BTreeMap::new() }
    }

    /// Chooses a machine whose next snapshot will be interrupted.
    pub fn plan_interruption(&mut self, cluster: &mut Cluster) {
        let pause = self.random.time(Duration::from_millis(100), PAUSE);
        cluster.agenda.add(cluster.now + pause, Event::PlanInterruption);
        let running = cluster.running();
        if cluster.phase.is_calm {
            self.interrupted_next.clear();
        } else if let Some(host) = self.random.pick(&running) {
            self.interrupt_next_snapshot(host);
        }
    }

    pub fn interrupt_next_snapshot(&mut self, host: Id) {
        self.interrupted_next.insert(host);
    }

    /// Injects a fault if `host` is armed and is sending or receiving a snapshot. In a recovery phase, only a member
    /// whose disk was rolled back is interrupted.
    pub fn interrupt_snapshot(
        &mut self,
        cluster: &mut Cluster,
        host: Id,
        has_relapsed: bool,
        fate: &Fate,
    ) -> Result<(), String> {
        let is_calm = cluster.phase.is_calm;
        if !self.interrupted_next.contains(&host) || is_calm && !has_relapsed {
            return Ok(());
        }
        let has_snapshot = cluster.members.get(&host).is_some_and(|member| member.disk.has_snapshot());
        if !has_snapshot || fate.awaited_snapshot().is_some() {
            return Ok(());
        }
        let may_lose_data = !is_calm && cluster.is_whole();
        let Some(member) = cluster.members.get_mut(&host) else { return Ok(()) };
        self.interrupted_next.remove(&host);
        let random = &mut self.random;
        let back = cluster.now + random.time(Duration::from_millis(100), Duration::from_secs(3));
        let fault = match random.below(10) {
            _ if is_calm => Fault::End,
            0..2 if may_lose_data && member.disk.outgoing_snapshot().is_some() => Fault::FlippedBit,
            0..6 => Fault::End,
            6 => Fault::FullDisk,
            7 => Fault::FailedSync,
            _ => Fault::CutLinks,
        };
        match fault {
            Fault::End => member.disk.cut_off_after(random.below(OPERATIONS)),
            Fault::FailedSync => member.disk.fail_next_sync(),
            Fault::FullDisk => {
                member.disk.set_space(Space::Nothing);
                cluster.agenda.add(back, Event::MendDisk(host));
            }
            Fault::FlippedBit => {
                if member.disk.damage_outgoing_snapshot().map_err(|error| format!("flipping a bit: {error}"))? {
                    member.note_damage();
                }
            }
            Fault::CutLinks => cut_links(cluster, host, back),
        }
        cluster.log(Actor::Fate, format_args!("the snapshot of member {host} is interrupted: {fault:?}"));
        cluster.count_fault("interrupted snapshots");
        Ok(())
    }

    /// Crashes a member whose disk has reached the crash point of [`Fault::End`], and schedules its restart.
    pub fn end_interrupted(&mut self, cluster: &mut Cluster, host: Id) {
        let random = &mut self.random;
        let death = if random.chance(50) { Death::Killed } else { Death::PowerLoss };
        let back = cluster.now + random.time(Duration::from_millis(5), Duration::from_secs(1));
        cluster.log(Actor::Fate, format_args!("member {host}: {death:?}, between two operations of its disk"));
        cluster.end_process(host, death);
        cluster.agenda.add(back, Event::Restart(host));
    }

    /// Checks the whole store against the history if it has installed a snapshot since the last call.
    pub fn check_snapshot(
        &mut self,
        cluster: &mut Cluster,
        checks: &mut Checks,
        fate: &mut Fate,
        host: Id,
        parts: &Parts,
    ) -> Result<(), String> {
        let applied = parts.store.applied().index;
        let seen = self.seen.entry(host).or_default();
        if std::mem::replace(&mut seen.applied, applied) == applied {
            return Ok(());
        }
        let installed = parts.store.installed().map_err(|error| error.to_string())?;
        let before = std::mem::replace(&mut seen.installed, installed);
        let Some(position) = installed.filter(|_| installed != before) else { return Ok(()) };
        cluster.log(Actor::Member(host), format_args!("has installed a snapshot of entry {position}"));
        cluster.count_fault("installed snapshots");
        fate.note_snapshot(cluster, host);
        // Check again from the first uncompacted revision.
        checks.forget(host);
        checks.look_at(host, parts)?;
        compare_keys(&parts.store, &checks.ledger)
    }
}

fn cut_links(cluster: &mut Cluster, host: Id, back: Time) {
    let others: Vec<Id> = cluster.members.keys().copied().filter(|other| *other != host).collect();
    cluster.separate_until(host, &others, back);
}

/// Checks that members with the same applied entries have the same rows. All of their compactions must be finished.
pub fn compare_stores(cluster: &Cluster) -> Result<(), String> {
    let mut hashes = BTreeMap::new();
    for (host, parts) in cluster.members.iter().filter_map(|(host, member)| Some((*host, member.parts()?))) {
        let (applied, hash) = (parts.store.applied(), parts.store.hash().map_err(|error| error.to_string())?);
        let (other, known) = *hashes.entry(applied).or_insert((host, hash));
        if known != hash {
            return Err(format!("the stores of the members {other} and {host} differ after entry {applied}"));
        }
    }
    Ok(())
}

/// Compares all keys of a store with the history.
fn compare_keys(store: &Store, ledger: &Ledger) -> Result<(), String> {
    let all = Bytes::from_static(b"\0");
    let request = RangeRequest { key: all.clone(), range_end: all, ..Default::default() };
    let reply = store.range(&request).map_err(|error| error.to_string())?;
    let found = reply.kvs.iter().map(EncodedKeyValue::decode).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| error.to_string())?;
    ledger.check_all(store.revision(), &found).map_err(|reason| format!("it has installed a wrong snapshot: {reason}"))
}
