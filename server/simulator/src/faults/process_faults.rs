//! Process faults: kills, power losses, pauses and wall clock jumps.

use std::time::Duration;

use crate::Id;
use crate::agenda::Event;
use crate::cluster::Cluster;
use crate::environment::kernel;
use crate::faults::fate::{MS, SECOND};
use crate::member::Death;
use crate::random::Random;

const HOUR: Duration = Duration::from_secs(3600);

pub fn break_process(cluster: &mut Cluster, random: &mut Random, id: Id, death: Death) -> &'static str {
    let kind = if death == Death::Killed { "killed processes" } else { "power losses" };
    cluster.log_fault(format_args!("member {id}: {death:?}"));
    cluster.end_process(id, death);
    plan_restart(cluster, random, id);
    kind
}

/// Schedules a member's restart. Half of all restarts are almost immediate.
pub fn plan_restart(cluster: &mut Cluster, random: &mut Random, id: Id) {
    let longest = if random.chance(50) { 100 * MS } else { 5 * SECOND };
    let back = cluster.now + random.time(5 * MS, longest);
    cluster.agenda.add(back, Event::Restart(id));
}

/// Cuts the power of all machines at once.
pub fn black_out(cluster: &mut Cluster, random: &mut Random, ids: &[Id]) -> &'static str {
    cluster.log_fault(format_args!("all members lose power"));
    for id in ids {
        cluster.end_process(*id, Death::PowerLoss);
        plan_restart(cluster, random, *id);
    }
    "blackouts"
}

pub fn pause(cluster: &mut Cluster, random: &mut Random, id: Id) -> &'static str {
    cluster.log_fault(format_args!("member {id} is paused"));
    if let Some(member) = cluster.members.get_mut(&id) {
        member.pause();
    }
    let back = cluster.now + random.time(100 * MS, 5 * SECOND);
    cluster.agenda.add(back, Event::Resume(id));
    "pauses"
}

/// Steps the wall clock to an offset of up to an hour, as an NTP correction might.
pub fn change_time_of_day(cluster: &mut Cluster, random: &mut Random, id: Id) -> &'static str {
    let wall = kernel::WALL - HOUR + random.time(Duration::ZERO, 2 * HOUR);
    cluster.log_fault(format_args!("the wall clock of member {id} jumps"));
    if let Some(member) = cluster.members.get_mut(&id) {
        member.hardware.wall = wall;
    }
    "wall clock jumps"
}
