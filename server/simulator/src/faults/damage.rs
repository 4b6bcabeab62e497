//! Takes data from members for good, as bad disks and fires do. Such a member rebuilds its store from its log, or the others replace it.
//!
//! They can do so only while they have a quorum without it. So all voters must be whole before one of them loses something.

use crate::Id;
use crate::agenda::Event;
use crate::cluster::Cluster;
use crate::environment::disk::Lost;
use crate::faults::fate::{MS, SECOND};
use crate::faults::process_faults;
use crate::member::{Death, Member};
use crate::random::Random;

/// What happens to the data of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    /// A bit of the log flips, while the member doesn't run.
    Log,
    /// A bit of the store flips. The member notices it at the next start, or when it reads the row.
    Store,
    /// The log, its newest segment or the store disappears, while the member doesn't run.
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

/// Kills a member's process, and takes files from its disk.
pub fn take_files(cluster: &mut Cluster, id: Id, lost: Lost) -> Result<(), String> {
    cluster.end_process(id, Death::Killed);
    apply_damage(cluster, id, Damage::Missing(lost))
}

/// Damages a member's data.
///
/// The member must run. Its last start has written a sync mark after the last entry of the log. Without that mark, a damaged end looks
/// as if it had never been written completely. A loss of power may take the mark until the next start.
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
        Damage::Log => "damaged logs",
        Damage::Store => "damaged stores",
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
    // A young store has no tables yet.
    if damaged.map_err(|error| error.to_string())? {
        member.note_damage();
    }
    cluster.log_fault(format_args!("the disk of member {id} loses data: {damage:?}"));
    Ok(())
}

/// Ends a member if it may not have noticed yet that its data is damaged. Its next start does.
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
    cluster.log_fault(format_args!("the machine of member {id} burns down"));
    cluster.end_process(id, Death::PowerLoss);
    let Some(member) = cluster.members.get_mut(&id) else { return "destroyed machines" };
    member.is_removed = true;
    let (gone, new) = (member.id, cluster.next_id());
    let noticed = cluster.now + random.time(100 * MS, 5 * SECOND);
    cluster.agenda.add(noticed, Event::Replace(gone, new));
    "destroyed machines"
}
