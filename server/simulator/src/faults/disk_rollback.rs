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
use crate::checks::Checks;
use crate::cluster::Cluster;
use crate::event_queue::Event;
use crate::member::process::Components;
use crate::member::{Crash, Member, machine_of};
use crate::random::Random;
use crate::trace::Actor;

/// Time between copying a disk and rolling it back. The workload continues for three times as long afterwards.
pub const ROLLBACK_DELAY: Duration = Duration::from_secs(1);

pub struct DiskRollback {
    random: Random,
    copied: Option<DiskCopy>,
    has_happened: bool,
}

/// A member's state when its disk was copied.
#[derive(Clone, Copy)]
struct DiskCopy {
    /// Number of the machine.
    host: Id,
    member: Id,
    /// The store's applied index.
    applied: u64,
    /// Index of the last WAL entry.
    last_index: u64,
    /// Whether all machines lose power at the rollback.
    is_for_blackout: bool,
}

impl DiskRollback {
    pub fn new(random: Random) -> Self {
        Self { random, copied: None, has_happened: false }
    }

    /// Returns whether the disk of `host` was rolled back.
    pub fn affects(&self, host: Id) -> bool {
        self.has_happened && self.copied.is_some_and(|copied| copied.host == host)
    }

    /// In most simulations, copies a random member's disk and schedules its rollback.
    pub fn copy_disk(&mut self, cluster: &mut Cluster) {
        // Skip the disk rollback unless the cluster can afford to lose one member's data. Replacing that member needs a
        // quorum of the others.
        let most_advanced = cluster.most_advanced().filter(|_| cluster.tolerates_data_loss());
        let Some(status) = most_advanced.map(|components| components.raft.status()) else { return };
        let is_for_blackout = self.random.chance(50);
        let ids = status.members.iter().map(|member| member.id);
        let ids: Vec<Id> = ids.filter(|id| is_for_blackout || *id != status.leader).collect();
        let chosen = self.random.pick(&ids).filter(|_| self.random.chance(70));
        let Some((id, member)) = chosen.and_then(|id| Some((id, cluster.members.get_mut(&machine_of(id))?))) else {
            return;
        };
        let Some(components) = member.components() else { return };
        member.disk.save_copy();
        let host = machine_of(id);
        let (applied, last_index) = (components.store.applied().index, components.wal.last().index);
        self.copied = Some(DiskCopy { host, member: id, applied, last_index, is_for_blackout });
        cluster.log(Actor::Nemesis, format_args!("the disk of member {host} is copied"));
        cluster.event_queue.schedule(cluster.now + ROLLBACK_DELAY, Event::RollBackDisk);
        if is_for_blackout {
            kill_minority(cluster, [host, machine_of(status.leader)]);
        }
    }

    /// Rolls the disk back if the member has applied entries since the copy. Then restarts all stopped members.
    pub fn roll_back(&mut self, cluster: &mut Cluster, checks: &mut Checks) -> Result<(), String> {
        let Some(DiskCopy { host, member: id, applied, last_index, is_for_blackout }) = self.copied else {
            return Ok(());
        };
        let components = cluster.members.get(&host).and_then(Member::components);
        let has_progressed = components.as_ref().is_some_and(|components| components.store.applied().index > applied);
        let is_store_ahead = components.is_some_and(|components| has_flushed_after(&components, last_index));
        if has_progressed {
            let keeps_store = is_store_ahead && !is_for_blackout && self.random.chance(50);
            let part = if keeps_store { "WAL" } else { "disk" };
            cluster.log_fault(format_args!("the {part} of member {host} is rolled back"));
            self.has_happened = true;
            cluster.count_fault(if is_for_blackout { "disk rollbacks in blackouts" } else { "disk rollbacks" });
            let crashed = if is_for_blackout { cluster.active_machines() } else { vec![host] };
            crashed.into_iter().for_each(|id| cluster.crash(id, Crash::PowerLoss));
            match cluster.members.get_mut(&host) {
                Some(member) if keeps_store => member.disk.roll_back_wal().map_err(|error| error.to_string())?,
                Some(member) => {
                    member.disk.roll_back();
                    checks.allow_data_loss(id);
                }
                None => {}
            }
        }
        cluster.active_machines().into_iter().try_for_each(|id| cluster.restart(id))
    }

    /// Checks that the member has detected the rollback and was replaced.
    pub fn check_detected(&self, cluster: &Cluster) -> Result<(), String> {
        let copied = self.copied.filter(|copied| self.has_happened && !copied.is_for_blackout);
        let Some(DiskCopy { host, member, .. }) = copied else { return Ok(()) };
        let is_same = cluster.members.get(&host).is_some_and(|machine| machine.id == member);
        if is_same { Err(format!("member {host} has not detected that its disk has lost entries")) } else { Ok(()) }
    }
}

/// Kills as many voters as quorum allows, so that they lag. Spares the machines in `spared`.
fn kill_minority(cluster: &mut Cluster, spared: [Id; 2]) {
    let others = cluster.voters().machines().into_iter().filter(|id| !spared.contains(id));
    for id in others.take(cluster.fault_tolerance() as usize).collect::<Vec<Id>>() {
        cluster.log_fault(format_args!("member {id} stops until a disk is rolled back"));
        cluster.crash(id, Crash::Killed);
    }
}

/// Returns whether the store has durably applied entries after `index` from its own WAL, as opposed to a snapshot. The
/// WAL's purge index shows this, because entries are purged only after the store has flushed them.
fn has_flushed_after(Components { wal, store, .. }: &Components, index: u64) -> bool {
    wal.purged().index > index
        && store.installed_snapshot().is_ok_and(|installed| installed.is_none_or(|at| at.index <= index))
}
