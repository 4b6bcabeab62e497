//! Permanent data loss: bit flips, deleted files and destroyed machines. The member rebuilds its store from its WAL, or
//! the cluster replaces it.
//!
//! A replacement needs a quorum without that member, so these faults are injected only while all voters have intact
//! data.

use crate::Id;
use crate::agenda::Event;
use crate::cluster::Cluster;
use crate::environment::disk::Lost;
use crate::faults::fate::{MS, SECOND};
use crate::faults::process_faults;
use crate::member::{Death, Member};
use crate::random::Random;

/// A fault that corrupts or deletes a member's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    /// A bit flips in the WAL while the member is down.
    Log,
    /// A bit flips in the store. The member detects it at the next startup, or when it reads the row.
    Store,
    /// The WAL, its newest segment or the store is deleted while the member is down.
    Missing(Lost),
}

const DAMAGES: [Damage; 7] = [
    Damage::Log,
    Damage::Log,
    Damage::Store,
    Damage::Store,
    Damage::Missing(Lost::Log),
    Damage::Missing(Lost::Segment),
    Damage::Missing(Lost::Store),
];

/// Kills a member's process and deletes some of its files.
pub fn take_files(cluster: &mut Cluster, id: Id, lost: Lost) -> Result<(), String> {
    cluster.end_process(id, Death::Killed);
    apply_damage(cluster, id, Damage::Missing(lost))
}

/// Corrupts or deletes a random part of a member's data. Only kills the member if the cluster couldn't survive that.
///
/// The member must be running, because its startup wrote a sync mark after the last WAL entry. Without the mark, a
/// corrupt tail looks like a torn write. After a power loss, the mark may be missing until the next startup.
pub fn damage_data(cluster: &mut Cluster, random: &mut Random, id: Id) -> Result<&'static str, String> {
    let runs = cluster.members.get(&id).and_then(Member::parts).is_some();
    let Some(damage) = random.pick(&DAMAGES).filter(|_| runs && cluster.is_whole()) else {
        return Ok(process_faults::break_process(cluster, random, id, Death::Killed));
    };
    if damage != Damage::Store {
        process_faults::break_process(cluster, random, id, Death::Killed);
    }
    apply_damage(cluster, id, damage)?;
    Ok(match damage {
        Damage::Log => "corrupt WALs",
        Damage::Store => "corrupt stores",
        Damage::Missing(Lost::Segment) => "missing segments",
        Damage::Missing(_) => "missing directories",
    })
}

fn apply_damage(cluster: &mut Cluster, id: Id, damage: Damage) -> Result<(), String> {
    let Some(member) = cluster.members.get_mut(&id) else { return Ok(()) };
    let damaged = match damage {
        Damage::Log => member.disk.damage_log(),
        Damage::Store => member.disk.damage_store(),
        Damage::Missing(lost) => member.disk.lose(lost).map(|()| true),
    };
    // A store that has never flushed has no SST file to corrupt.
    if damaged.map_err(|error| error.to_string())? {
        member.note_damage();
    }
    cluster.log_fault(format_args!("the disk of member {id} loses data: {damage:?}"));
    Ok(())
}

/// Kills a member that may have undetected corruption, so that its next startup detects it.
pub fn uncover_damage(cluster: &mut Cluster, id: Id) {
    if cluster.members.get(&id).is_some_and(|member| !member.is_sound()) {
        cluster.end_process(id, Death::Killed);
    }
}

/// Destroys a machine. An administrator then replaces its member.
pub fn destroy_machine(cluster: &mut Cluster, random: &mut Random, id: Id) -> &'static str {
    if !cluster.is_whole() {
        return process_faults::break_process(cluster, random, id, Death::PowerLoss);
    }
    cluster.log_fault(format_args!("the machine of member {id} is destroyed"));
    cluster.end_process(id, Death::PowerLoss);
    let Some(member) = cluster.members.get_mut(&id) else { return "destroyed machines" };
    member.is_removed = true;
    let (gone, new) = (member.id, cluster.next_id());
    let noticed = cluster.now + random.time(100 * MS, 5 * SECOND);
    cluster.agenda.add(noticed, Event::Replace(gone, new));
    "destroyed machines"
}
