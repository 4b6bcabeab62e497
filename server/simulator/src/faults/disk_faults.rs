//! Makes disks slow, full or faulty. No data is lost for good by that.

use std::time::Duration;

use crate::agenda::Event;
use crate::environment::disk::{Disk, Space};
use crate::faults::fate::{MS, SECOND};
use crate::world::World;
use crate::{Id, Time};

/// Time for a sync of a slow disk. An election takes two of them, which just fit into the election timeout.
pub const SLOW_SYNC: Duration = Duration::from_millis(430);

impl World {
    pub fn slow_down_disk(&mut self, id: Id) -> &'static str {
        let slowest = self.fate.random.time(Disk::HEALTHY, 2 * SECOND);
        self.log_fault(format_args!("the disk of member {id} takes up to {slowest:?}"));
        if let Some(member) = self.members.get_mut(&id) {
            member.disk.set_pace(slowest);
        }
        self.plan_disk_repair(id);
        "slow disks"
    }

    /// Lets each sync of all members take long until `end`. The cluster must work nevertheless.
    pub fn slow_down_all_disks(&mut self, end: Time) {
        self.log_fault(format_args!("the disks of all members take {SLOW_SYNC:?}"));
        self.fate.count("calms with slow disks");
        for (id, member) in &mut self.members {
            member.disk.set_steady_pace(SLOW_SYNC);
            self.agenda.add(end, Event::MendDisk(*id));
        }
    }

    /// Fills a disk. The log then writes nothing, and the member soon notices it.
    pub fn fill_disk(&mut self, id: Id) -> &'static str {
        let space = if self.fate.random.chance(70) { Space::Little } else { Space::Nothing };
        self.log_fault(format_args!("the disk of member {id} has no space for the log, and {space:?} for the store"));
        if let Some(member) = self.members.get_mut(&id) {
            member.disk.set_space(space);
        }
        self.plan_disk_repair(id);
        "full disks"
    }

    pub fn fail_sync(&mut self, id: Id) -> &'static str {
        self.log_fault(format_args!("the next sync of member {id} will fail"));
        if let Some(member) = self.members.get_mut(&id) {
            member.disk.fail_next_sync();
        }
        "failed syncs"
    }

    /// Lets the store's disk finish nothing for a while, as when RocksDB waits for its compactions. The log isn't affected.
    pub fn stall_store(&mut self, id: Id) -> &'static str {
        let end = self.now + self.fate.random.time(200 * MS, 6 * SECOND);
        // Work that has begun can't be hurried up, so it must end with the storm.
        let calm = self.agenda.next_of(|event| matches!(event, Event::Calm | Event::LastCalm));
        let end = calm.map_or(end, |calm| end.min(calm));
        self.log_fault(format_args!("the store of member {id} stalls until {end:?}"));
        if let Some(member) = self.members.get_mut(&id) {
            member.hardware.stalled_until = end;
        }
        "stalled stores"
    }

    fn plan_disk_repair(&mut self, id: Id) {
        let back = self.now + self.fate.random.time(500 * MS, 8 * SECOND);
        self.agenda.add(back, Event::MendDisk(id));
    }

    pub fn mend_disk(&mut self, id: Id) {
        if let Some(member) = self.members.get_mut(&id) {
            member.disk.heal();
        }
    }
}
