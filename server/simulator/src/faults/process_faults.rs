//! Ends and pauses processes, and sets the clocks of their machines.

use std::time::Duration;

use crate::Id;
use crate::agenda::Event;
use crate::environment::kernel;
use crate::faults::fate::{MS, SECOND};
use crate::member::{Death, Member};
use crate::world::World;

const HOUR: Duration = Duration::from_secs(3600);

impl World {
    pub fn break_process(&mut self, id: Id, death: Death) -> &'static str {
        let kind = if death == Death::Killed { "killed processes" } else { "power losses" };
        self.log_fault(format_args!("member {id}: {death:?}"));
        self.end_process(id, death);
        self.plan_restart(id);
        kind
    }

    /// Plans the next start of a member. In half of all cases, that follows almost at once.
    pub fn plan_restart(&mut self, id: Id) {
        let longest = if self.fate.random.chance(50) { 100 * MS } else { 5 * SECOND };
        let back = self.now + self.fate.random.time(5 * MS, longest);
        self.agenda.add(back, Event::Restart(id));
    }

    /// Takes the power from all machines at once.
    pub fn black_out(&mut self, ids: &[Id]) -> &'static str {
        self.log_fault(format_args!("all members lose power"));
        for id in ids {
            self.end_process(*id, Death::PowerLoss);
            self.plan_restart(*id);
        }
        "blackouts"
    }

    /// Prepares power losses in the next election.
    pub fn ambush(&mut self, ids: &[Id]) -> &'static str {
        self.log_fault(format_args!("members will lose power while they vote"));
        for id in ids {
            let term = self.members.get(id).and_then(Member::parts).map(|parts| parts.raft.term());
            self.fate.ambushed.extend(term.map(|term| (*id, term)));
        }
        "ambushes"
    }

    /// Takes the power from an ambushed member that is writing a newer term.
    pub fn spring_ambush(&mut self, id: Id) {
        let Some(known) = self.fate.ambushed.get(&id) else { return };
        let Some(member) = self.members.get(&id) else { return };
        if member.parts().is_some_and(|parts| parts.raft.term() > *known) && member.disk.is_writing() {
            self.fate.ambushed.remove(&id);
            self.log_fault(format_args!("member {id} loses power while it votes"));
            self.end_process(id, Death::PowerLoss);
            self.plan_restart(id);
        }
    }

    pub fn pause(&mut self, id: Id) -> &'static str {
        self.log_fault(format_args!("member {id} is paused"));
        if let Some(member) = self.members.get_mut(&id) {
            member.pause();
        }
        let back = self.now + self.fate.random.time(100 * MS, 5 * SECOND);
        self.agenda.add(back, Event::Resume(id));
        "pauses"
    }

    pub fn resume(&mut self, id: Id) {
        if let Some(member) = self.members.get_mut(&id) {
            member.resume();
        }
    }

    /// Lets the time of day jump by up to an hour, as after the correction of a clock that was wrong.
    pub fn change_time_of_day(&mut self, id: Id) -> &'static str {
        let wall = kernel::WALL - HOUR + self.fate.random.time(Duration::ZERO, 2 * HOUR);
        self.log_fault(format_args!("the time of day of member {id} changes"));
        if let Some(member) = self.members.get_mut(&id) {
            member.hardware.wall = wall;
        }
        "changed times of day"
    }
}
