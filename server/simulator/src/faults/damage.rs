//! Takes data from members for good, as bad disks and fires do. Such a member rebuilds its store from its log, or the others replace it.
//!
//! They can do so only while they have a quorum without it. So all voters must be whole before one of them loses something.

use crate::Id;
use crate::agenda::Event;
use crate::environment::disk::Lost;
use crate::faults::fate::{MS, SECOND};
use crate::member::{Death, Member, machine_of};
use crate::workload::voters::Voters;
use crate::world::World;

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

impl World {
    /// Returns the voters, as the most advanced member knows them.
    pub fn voters(&self) -> Voters {
        self.most_advanced().map(|parts| Voters::of(&parts.store)).unwrap_or_default()
    }

    /// Returns how many voters may be missing, even if all removals and replacements that were asked for take effect.
    pub fn spare_voters(&self) -> u64 {
        let is_replaced = |id| self.members.values().any(|member| member.id == id && member.has_successor());
        self.voters().without(|id| self.administrator.unwanted.contains(&id) || is_replaced(id)).spare()
    }

    /// Returns whether all voters have their data, and any one of them may lose it.
    pub fn is_whole(&self) -> bool {
        self.spare_voters() > 0
            && self.have_their_data(self.voters().machines())
            && self.have_their_data(self.next_voters())
    }

    /// Returns the machines of the members whose vote may be on its way. A leader can't know what happens to them in that time.
    fn next_voters(&self) -> Vec<Id> {
        let voters = self.voters().machines();
        let listed = self.known_members().into_iter().map(|member| machine_of(member.id));
        listed.filter(|id| !voters.contains(id) && self.members.contains_key(id)).collect()
    }

    /// Returns whether each of these machines has a member with all its data.
    pub fn have_their_data(&self, ids: impl IntoIterator<Item = Id>) -> bool {
        let has_data = |member: &Member| !member.is_removed && member.is_sound() && !member.may_have_lost_all();
        ids.into_iter().all(|id| self.members.get(&id).is_some_and(has_data))
    }

    /// Kills a member's process, and takes files from its disk.
    pub fn take_files(&mut self, id: Id, lost: Lost) -> Result<(), String> {
        self.end_process(id, Death::Killed);
        self.apply_damage(id, Damage::Missing(lost))
    }

    /// Damages a member's data.
    ///
    /// The member must run. Its last start has written a sync mark after the last entry of the log. Without that mark, a damaged end looks
    /// as if it had never been written completely. A loss of power may take the mark until the next start.
    pub fn damage_data(&mut self, id: Id) -> Result<&'static str, String> {
        let runs = self.members.get(&id).and_then(Member::parts).is_some();
        let Some(damage) = self.fate.random.pick(&DAMAGES).filter(|_| runs && self.is_whole()) else {
            return Ok(self.break_process(id, Death::Killed));
        };
        if damage != Damage::Store {
            self.break_process(id, Death::Killed);
        }
        self.apply_damage(id, damage)?;
        Ok(match damage {
            Damage::Log => "damaged logs",
            Damage::Store => "damaged stores",
            Damage::Missing(Lost::Segment) => "missing segments",
            Damage::Missing(_) => "missing folders",
        })
    }

    fn apply_damage(&mut self, id: Id, damage: Damage) -> Result<(), String> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        let damaged = match damage {
            Damage::Log => member.disk.damage_log(),
            Damage::Store => member.disk.damage_store(),
            Damage::Missing(lost) => member.disk.lose(lost).map(|()| true),
        };
        // A young store has no tables yet.
        if damaged.map_err(|error| error.to_string())? {
            member.note_damage();
        }
        self.log_fault(format_args!("the disk of member {id} loses data: {damage:?}"));
        Ok(())
    }

    /// Ends a member if it may not have noticed yet that its data is damaged. Its next start does.
    pub fn uncover_damage(&mut self, id: Id) {
        if self.members.get(&id).is_some_and(|member| !member.is_sound()) {
            self.end_process(id, Death::Killed);
        }
    }

    /// Destroys a machine. An administrator then replaces its member.
    pub fn destroy_machine(&mut self, id: Id) -> &'static str {
        if !self.is_whole() {
            return self.break_process(id, Death::PowerLoss);
        }
        self.log_fault(format_args!("the machine of member {id} burns down"));
        self.end_process(id, Death::PowerLoss);
        let Some(member) = self.members.get_mut(&id) else { return "destroyed machines" };
        member.is_removed = true;
        let (gone, new) = (member.id, self.administrator.next_id());
        let noticed = self.now + self.fate.random.time(100 * MS, 5 * SECOND);
        self.agenda.add(noticed, Event::Replace(gone, new));
        "destroyed machines"
    }
}
