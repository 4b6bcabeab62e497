//! What will happen at which time.

use std::collections::BTreeMap;

use crate::{Id, Time};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A client makes its next request.
    Request(usize),
    /// A client stops waiting for the response to the request with this number.
    GiveUp(usize, u64),
    /// A guest puts a key.
    Guest,
    /// Guests put a key at every running member.
    GuestsEverywhere,
    /// A watcher looks for a member, unless it has one.
    Watch(usize),
    /// A holder of leases grants or renews one.
    Lease,
    /// An administrator changes the members.
    Administer,
    /// An administrator starts members that were added.
    Populate,
    /// An administrator removes the first of these members, whose machine is gone, and adds the second one.
    Replace(Id, Id),
    /// An administrator defragments a member, takes a backup or moves the leadership.
    Maintain,
    /// Faults begin to happen.
    Storm,
    /// Something breaks.
    Strike,
    /// A scenario takes its next step.
    Step,
    /// A machine starts its member again, unless that runs.
    Restart(Id),
    /// A paused member continues.
    Resume(Id),
    /// A disk is healthy again.
    MendDisk(Id),
    /// The links between two machines are healthy again.
    MendLink(Id, Id),
    /// Everything is repaired, but a few members or links may still be missing.
    Calm,
    /// A write must have succeeded that began after this time.
    CheckWrites(Time),
    /// All voters are asked for a read.
    AskForReads,
    /// The leader must have answered, although no disk has finished a sync since it was asked.
    CheckLeadersRead,
    /// The voters must have answered.
    CheckReads,
    /// Everything is repaired for the last time.
    LastCalm,
    /// A disk is copied.
    CopyDisk,
    /// A disk returns to its copy.
    Relapse,
    /// A member is chosen whose next snapshot will be interrupted.
    PlanInterruption,
    /// Clients make no more requests.
    Silence,
}

impl Event {
    /// Returns whether the event breaks or repairs something.
    pub fn is_fate(self) -> bool {
        match self {
            Self::Storm | Self::Strike | Self::Step | Self::Guest | Self::GuestsEverywhere | Self::Calm => true,
            Self::CheckWrites(_) | Self::AskForReads | Self::CheckLeadersRead | Self::CheckReads => true,
            Self::Restart(_) | Self::Resume(_) | Self::MendDisk(_) | Self::MendLink(..) => true,
            Self::Request(_) | Self::GiveUp(..) | Self::Watch(_) | Self::Lease => false,
            Self::Administer | Self::Populate | Self::Replace(..) | Self::Maintain => false,
            Self::LastCalm | Self::CopyDisk | Self::Relapse | Self::PlanInterruption | Self::Silence => false,
        }
    }
}

#[derive(Default)]
pub struct Agenda {
    /// Events by time and number.
    events: BTreeMap<(Time, u64), Event>,
    number: u64,
}

impl Agenda {
    pub fn add(&mut self, at: Time, event: Event) {
        self.number += 1;
        self.events.insert((at, self.number), event);
    }

    pub fn next(&self) -> Option<Time> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    /// Returns the time of the next event of some kinds.
    pub fn next_of(&self, is_wanted: impl Fn(&Event) -> bool) -> Option<Time> {
        self.events.iter().find(|(_, event)| is_wanted(event)).map(|((at, _), _)| *at)
    }

    /// Removes the first event that is due.
    pub fn take(&mut self, now: Time) -> Option<Event> {
        let first = self.events.first_entry().filter(|first| first.key().0 <= now)?;
        Some(first.remove())
    }

    /// Removes all events of some kinds.
    pub fn cancel(&mut self, is_cancelled: impl Fn(Event) -> bool) {
        self.events.retain(|_, event| !is_cancelled(*event));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_in_the_order_of_their_times() {
        let (mut agenda, at) = (Agenda::default(), Time::from_secs);
        for (time, event) in [(3, Event::Storm), (1, Event::Request(1)), (1, Event::Request(2)), (2, Event::Silence)] {
            agenda.add(at(time), event);
        }
        agenda.cancel(|event| event == Event::Silence);
        assert_eq!((agenda.next(), agenda.next_of(|event| *event == Event::Storm)), (Some(at(1)), Some(at(3))));
        let due: Vec<Event> = std::iter::from_fn(|| agenda.take(at(2))).collect();
        assert_eq!(due, [Event::Request(1), Event::Request(2)]);
        assert_eq!(agenda.next(), Some(at(3)));
    }
}
