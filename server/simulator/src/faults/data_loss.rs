//! Permanent data loss: bit flips, deleted files and destroyed machines. The member rebuilds its store from its WAL, or
//! the cluster replaces it.
//!
//! A replacement needs a quorum without that member, so these faults are injected only while all voters have intact
//! data.

use crate::Id;
use crate::cluster::Cluster;
use crate::environment::disk::LostFiles;
use crate::event_queue::Event;
use crate::faults::nemesis::{MS, SECOND};
use crate::faults::process_faults;
use crate::member::{Crash, Member};
use crate::random::Random;

/// A fault that corrupts or deletes a member's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DataFault {
    /// A bit flips in the WAL while the member is down.
    CorruptWal,
    /// A bit flips in the store. The member detects it at the next startup, or when it reads the row.
    CorruptStore,
    /// The WAL, its newest segment or the store is deleted while the member is down.
    Missing(LostFiles),
}

const DATA_FAULTS: [DataFault; 7] = [
    DataFault::CorruptWal,
    DataFault::CorruptWal,
    DataFault::CorruptStore,
    DataFault::CorruptStore,
    DataFault::Missing(LostFiles::Wal),
    DataFault::Missing(LostFiles::Segment),
    DataFault::Missing(LostFiles::Store),
];

/// Kills a member's process and deletes some of its files.
pub fn delete_files(cluster: &mut Cluster, id: Id, lost: LostFiles) -> Result<(), String> {
    cluster.crash(id, Crash::Killed);
    inject(cluster, id, DataFault::Missing(lost))
}

/// Corrupts or deletes a random part of a member's data. If the cluster couldn't survive the loss, this only kills and
/// restarts the member.
///
/// Only running members lose data. To tell a corrupt WAL tail from a torn write, a member needs the marker of how far
/// its WAL was fsynced. A power loss can drop that marker, and only the next startup rewrites it.
pub fn inject_random(cluster: &mut Cluster, random: &mut Random, id: Id) -> Result<&'static str, String> {
    let is_running = cluster.members.get(&id).and_then(Member::components).is_some();
    let Some(fault) = random.pick(&DATA_FAULTS).filter(|_| is_running && cluster.tolerates_data_loss()) else {
        return Ok(process_faults::crash_and_restart(cluster, random, id, Crash::Killed));
    };
    if fault != DataFault::CorruptStore {
        process_faults::crash_and_restart(cluster, random, id, Crash::Killed);
    }
    inject(cluster, id, fault)?;
    Ok(match fault {
        DataFault::CorruptWal => "corrupt WALs",
        DataFault::CorruptStore => "corrupt stores",
        DataFault::Missing(LostFiles::Segment) => "missing segments",
        DataFault::Missing(_) => "missing directories",
    })
}

fn inject(cluster: &mut Cluster, id: Id, fault: DataFault) -> Result<(), String> {
    let Some(member) = cluster.members.get_mut(&id) else { return Ok(()) };
    let injected = match fault {
        DataFault::CorruptWal => member.disk.corrupt_wal(),
        DataFault::CorruptStore => member.disk.corrupt_store(),
        DataFault::Missing(lost) => member.disk.lose(lost).map(|()| true),
    };
    // A store that has never flushed has no SST file to corrupt.
    if injected.map_err(|error| error.to_string())? {
        member.mark_corrupt();
    }
    cluster.log_fault(format_args!("the disk of member {id} loses data: {fault:?}"));
    Ok(())
}

/// Kills a member that may have undetected corruption, so that its next startup detects it.
pub fn kill_if_corrupt(cluster: &mut Cluster, id: Id) {
    if cluster.members.get(&id).is_some_and(|member| !member.is_intact()) {
        cluster.crash(id, Crash::Killed);
    }
}

/// Destroys a machine. An administrator then replaces its member.
pub fn destroy_machine(cluster: &mut Cluster, random: &mut Random, id: Id) -> &'static str {
    if !cluster.tolerates_data_loss() {
        return process_faults::crash_and_restart(cluster, random, id, Crash::PowerLoss);
    }
    cluster.log_fault(format_args!("the machine of member {id} is destroyed"));
    cluster.crash(id, Crash::PowerLoss);
    let Some(member) = cluster.members.get_mut(&id) else { return "destroyed machines" };
    member.is_removed = true;
    let (old, new) = (member.id, cluster.next_id());
    let replace_at = cluster.now + random.duration(100 * MS, 5 * SECOND);
    cluster.event_queue.schedule(replace_at, Event::Replace(old, new));
    "destroyed machines"
}
