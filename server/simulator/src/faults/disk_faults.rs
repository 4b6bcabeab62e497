//! Transient disk faults: high latency, full disks, fsync failures and write stalls. None of them loses durable data.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::environment::disk::{Disk, Space};
use crate::event_queue::Event;
use crate::faults::nemesis::{MS, SECOND};
use crate::random::Random;
use crate::{Id, Time};

/// The fsync latency of a slow disk. An election needs two fsyncs, which just fit into the election timeout.
pub const SLOW_SYNC: Duration = Duration::from_millis(430);

pub fn slow_down_disk(cluster: &mut Cluster, random: &mut Random, id: Id) -> &'static str {
    let max_latency = random.duration(Disk::HEALTHY_LATENCY, 2 * SECOND);
    cluster.log_fault(format_args!("the disk of member {id} takes up to {max_latency:?}"));
    if let Some(member) = cluster.members.get_mut(&id) {
        member.disk.set_max_latency(max_latency);
    }
    schedule_heal(cluster, random, id);
    "slow disks"
}

/// Slows down every member's fsyncs until `end`. The cluster must stay available.
pub fn slow_down_all_disks(cluster: &mut Cluster, end: Time) {
    cluster.log_fault(format_args!("the disks of all members take {SLOW_SYNC:?}"));
    cluster.count_fault("recovery phases with slow disks");
    for (id, member) in &mut cluster.members {
        member.disk.set_fixed_latency(SLOW_SYNC);
        cluster.event_queue.schedule(end, Event::HealDisk(*id));
    }
}

/// Fills a disk. WAL writes block, and the member's next free space check detects it.
pub fn fill_disk(cluster: &mut Cluster, random: &mut Random, id: Id) -> &'static str {
    let space = if random.chance(70) { Space::Little } else { Space::Nothing };
    cluster.log_fault(format_args!("the disk of member {id} has no space for the WAL, and {space:?} for the store"));
    if let Some(member) = cluster.members.get_mut(&id) {
        member.disk.set_space(space);
    }
    schedule_heal(cluster, random, id);
    "full disks"
}

pub fn fail_sync(cluster: &mut Cluster, id: Id) -> &'static str {
    cluster.log_fault(format_args!("the next fsync of member {id} will fail"));
    if let Some(member) = cluster.members.get_mut(&id) {
        member.disk.fail_next_sync();
    }
    "failed syncs"
}

/// Stalls the store's disk I/O for a while, like a RocksDB write stall. The WAL isn't affected.
pub fn stall_store(cluster: &mut Cluster, random: &mut Random, id: Id) -> &'static str {
    let end = cluster.now + random.duration(200 * MS, 6 * SECOND);
    // End the stall no later than the current fault phase. Unlike other faults, it can't be healed early, because
    // stalled tasks sleep until a fixed time.
    let phase_end =
        cluster.event_queue.next_time_of(|event| matches!(event, Event::StartRecoveryPhase | Event::StartFinalPhase));
    let end = phase_end.map_or(end, |phase_end| end.min(phase_end));
    cluster.log_fault(format_args!("the store of member {id} stalls until {end:?}"));
    if let Some(member) = cluster.members.get_mut(&id) {
        member.hardware.stalled_until = end;
    }
    "stalled stores"
}

fn schedule_heal(cluster: &mut Cluster, random: &mut Random, id: Id) {
    let heal_at = cluster.now + random.duration(500 * MS, 8 * SECOND);
    cluster.event_queue.schedule(heal_at, Event::HealDisk(id));
}
