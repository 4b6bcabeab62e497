//! Process faults: kills, power losses, pauses and wall clock jumps.

use std::time::Duration;

use crate::Id;
use crate::cluster::Cluster;
use crate::environment::kernel;
use crate::event_queue::Event;
use crate::faults::nemesis::{MS, SECOND};
use crate::member::Crash;
use crate::random::Random;

const HOUR: Duration = Duration::from_secs(3600);

pub fn crash_and_restart(cluster: &mut Cluster, random: &mut Random, id: Id, crash: Crash) -> &'static str {
    let kind = if crash == Crash::Killed { "killed processes" } else { "power losses" };
    cluster.log_fault(format_args!("member {id}: {crash:?}"));
    cluster.crash(id, crash);
    schedule_restart(cluster, random, id);
    kind
}

/// Schedules a member's restart. Half of all restarts are almost immediate.
pub fn schedule_restart(cluster: &mut Cluster, random: &mut Random, id: Id) {
    let max_delay = if random.chance(50) { 100 * MS } else { 5 * SECOND };
    let heal_at = cluster.now + random.duration(5 * MS, max_delay);
    cluster.event_queue.schedule(heal_at, Event::Restart(id));
}

/// Cuts the power of all machines at once.
pub fn power_off_all(cluster: &mut Cluster, random: &mut Random, ids: &[Id]) -> &'static str {
    cluster.log_fault(format_args!("all members lose power"));
    for id in ids {
        cluster.crash(*id, Crash::PowerLoss);
        schedule_restart(cluster, random, *id);
    }
    "blackouts"
}

pub fn pause(cluster: &mut Cluster, random: &mut Random, id: Id) -> &'static str {
    cluster.log_fault(format_args!("member {id} is paused"));
    if let Some(member) = cluster.members.get_mut(&id) {
        member.pause();
    }
    let heal_at = cluster.now + random.duration(100 * MS, 5 * SECOND);
    cluster.event_queue.schedule(heal_at, Event::Resume(id));
    "pauses"
}

/// Steps the wall clock to an offset of up to an hour, as an NTP correction might.
pub fn jump_wall_clock(cluster: &mut Cluster, random: &mut Random, id: Id) -> &'static str {
    let wall = kernel::INITIAL_WALL_CLOCK - HOUR + random.duration(Duration::ZERO, 2 * HOUR);
    cluster.log_fault(format_args!("the wall clock of member {id} jumps"));
    if let Some(member) = cluster.members.get_mut(&id) {
        member.hardware.wall = wall;
    }
    "wall clock jumps"
}
