//! Disk rollback: a disk reverts to an older state, as when a VM snapshot is restored or fsynced writes are lost.
//!
//! The member has lost entries that it acknowledged. The leader remembers the acknowledgements, so the member must
//! detect the loss and get itself replaced. This is only guaranteed under a stable leader, so the fault runs in the
//! final recovery phase. Sometimes only the WAL is rolled back. If the store has flushed newer entries, the member must
//! detect that locally.
//!
//! In half of the cases, all members lose power at the same time, some of them lag, and the disk may be the leader's.
//! The member then need not detect anything, but the cluster must not lose a committed entry.

use std::time::Duration;

use crate::Id;
use crate::agenda::Event;
use crate::checks::Checks;
use crate::cluster::Cluster;
use crate::member::process::Parts;
use crate::member::{Death, Member, machine_of};
use crate::random::Random;
use crate::trace::Actor;

/// Time between copying a disk and rolling it back. The workload continues for three times as long afterwards.
pub const RELAPSE: Duration = Duration::from_secs(1);

pub struct Relapse {
    random: Random,
    copied: Option<Copied>,
    has_happened: bool,
}

/// A member's state when its disk was copied.
#[derive(Clone, Copy)]
struct Copied {
    /// Number of the machine.
    host: Id,
    member: Id,
    /// The store's applied index.
    applied: u64,
    /// Index of the last WAL entry.
    logged: u64,
    /// Whether all machines lose power at the rollback.
    is_for_blackout: bool,
}

impl Relapse {
    pub fn new(random: Random) -> Self {
        Self { random, copied: None, has_happened: false }
    }

    /// Returns whether the disk of `host` was rolled back.
    pub fn is_of(&self, host: Id) -> bool {
        self.has_happened && self.copied.is_some_and(|copied| copied.host == host)
    }

    /// In most simulations, copies a random member's disk and schedules its rollback.
    pub fn copy_disk(&mut self, cluster: &mut Cluster) {
        // If another member has lost its data too, there may be no quorum without this one.
        let whole = cluster.most_advanced().filter(|_| cluster.is_whole());
        let Some(status) = whole.map(|parts| parts.raft.status()) else { return };
        let is_for_blackout = self.random.chance(50);
        let ids = status.members.iter().map(|member| member.id);
        let ids: Vec<Id> = ids.filter(|id| is_for_blackout || *id != status.leader).collect();
        let chosen = self.random.pick(&ids).filter(|_| self.random.chance(70));
        let Some((id, member)) = chosen.and_then(|id| Some((id, cluster.members.get_mut(&machine_of(id))?))) else {
            return;
        };
        let Some(parts) = member.parts() else { return };
        member.disk.copy();
        let host = machine_of(id);
        let (applied, logged) = (parts.store.applied().index, parts.log.last().index);
        self.copied = Some(Copied { host, member: id, applied, logged, is_for_blackout });
        cluster.log(Actor::Fate, format_args!("the disk of member {host} is copied"));
        cluster.agenda.add(cluster.now + RELAPSE, Event::Relapse);
        if is_for_blackout {
            let_some_lag(cluster, [host, machine_of(status.leader)]);
        }
    }

    /// Rolls the disk back if the member has applied entries since the copy. Then restarts all stopped members.
    pub fn relapse(&mut self, cluster: &mut Cluster, checks: &mut Checks) -> Result<(), String> {
        let Some(Copied { host, member: id, applied, logged, is_for_blackout }) = self.copied else {
            return Ok(());
        };
        let parts = cluster.members.get(&host).and_then(Member::parts);
        let has_progressed = parts.as_ref().is_some_and(|parts| parts.store.applied().index > applied);
        let has_proof = parts.is_some_and(|parts| has_flushed_after(&parts, logged));
        if has_progressed {
            let keeps_store = has_proof && !is_for_blackout && self.random.chance(50);
            let part = if keeps_store { "WAL" } else { "disk" };
            cluster.log_fault(format_args!("the {part} of member {host} is rolled back"));
            self.has_happened = true;
            cluster.count_fault(if is_for_blackout { "disk rollbacks in blackouts" } else { "disk rollbacks" });
            let ended = if is_for_blackout { cluster.used_machines() } else { vec![host] };
            ended.into_iter().for_each(|id| cluster.end_process(id, Death::PowerLoss));
            match cluster.members.get_mut(&host) {
                Some(member) if keeps_store => member.disk.restore_log().map_err(|error| error.to_string())?,
                Some(member) => {
                    member.disk.restore_copy();
                    checks.excuse_loss(id);
                }
                None => {}
            }
        }
        cluster.used_machines().into_iter().try_for_each(|id| cluster.restart(id))
    }

    /// Checks that the member has detected the rollback and was replaced.
    pub fn check_relapse(&self, cluster: &Cluster) -> Result<(), String> {
        let copied = self.copied.filter(|copied| self.has_happened && !copied.is_for_blackout);
        let Some(Copied { host, member, .. }) = copied else { return Ok(()) };
        let is_same = cluster.members.get(&host).is_some_and(|machine| machine.id == member);
        if is_same { Err(format!("member {host} has not detected that its disk has lost entries")) } else { Ok(()) }
    }
}

/// Kills as many voters as quorum allows, so that they lag. Spares the machines in `without`.
fn let_some_lag(cluster: &mut Cluster, without: [Id; 2]) {
    let others = cluster.voters().machines().into_iter().filter(|id| !without.contains(id));
    for id in others.take(cluster.spare_voters() as usize).collect::<Vec<Id>>() {
        cluster.log_fault(format_args!("member {id} stops until a disk is rolled back"));
        cluster.end_process(id, Death::Killed);
    }
}

/// Returns whether the store has flushed entries after `index` that didn't come from a snapshot. The WAL only purges
/// flushed entries.
fn has_flushed_after(Parts { log, store, .. }: &Parts, index: u64) -> bool {
    log.purged().index > index && store.installed().is_ok_and(|installed| installed.is_none_or(|at| at.index <= index))
}
