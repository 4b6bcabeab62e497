//! The event queue of the discrete-event simulation, ordered by simulated time.

use std::collections::BTreeMap;

use crate::{Id, Time};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The client with this index sends its next request.
    Request(usize),
    /// A request times out. The fields are the client's index and the request number.
    GiveUp(usize, u64),
    /// A one-shot client puts a key through a random member.
    Guest,
    /// One-shot clients put a key through every running member.
    GuestsEverywhere,
    /// The watcher with this index connects or reconnects to a member.
    Watch(usize),
    /// A client performs a random lease operation.
    Lease,
    /// The administrator requests a random membership change.
    Administer,
    /// The administrator starts newly added members.
    Populate,
    /// The administrator replaces a member whose machine was destroyed. The fields are the old and the new member ID.
    Replace(Id, Id),
    /// The administrator defragments a member, takes a backup or transfers leadership.
    Maintain,
    /// The nemesis starts a fault phase.
    Storm,
    /// The nemesis injects one random fault.
    Strike,
    /// The current scenario runs its next step.
    Step,
    /// A member restarts, unless it is already running.
    Restart(Id),
    /// A paused member resumes.
    Resume(Id),
    /// A disk's transient faults are healed.
    MendDisk(Id),
    /// The links between two machines are healed.
    MendLink(Id, Id),
    /// The nemesis heals its faults. A minority of the members may stay down or partitioned.
    Calm,
    /// Checks that a write sent after this time has succeeded.
    CheckWrites(Time),
    /// Sends a linearizable read to every voter, for the liveness checks.
    AskForReads,
    /// Checks that the leader has served its read, before a slow disk could complete an fsync.
    CheckLeadersRead,
    /// Checks that all voters have served their reads.
    CheckReads,
    /// The nemesis heals all faults. No fault phase follows.
    LastCalm,
    /// Copies a disk for a later rollback.
    CopyDisk,
    /// Rolls a disk back to its copy.
    Relapse,
    /// Picks a member whose next snapshot transfer will be interrupted.
    PlanInterruption,
    /// Clients stop sending requests.
    Silence,
}

impl Event {
    /// Returns whether the event belongs to the current fault or recovery phase. A new recovery phase cancels such
    /// events.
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
    /// Events by time and sequence number, so that simultaneous events keep their insertion order.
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

    /// Returns the time of the next event that matches the predicate.
    pub fn next_of(&self, is_wanted: impl Fn(&Event) -> bool) -> Option<Time> {
        self.events.iter().find(|(_, event)| is_wanted(event)).map(|((at, _), _)| *at)
    }

    /// Removes the first event that is due.
    pub fn take(&mut self, now: Time) -> Option<Event> {
        let first = self.events.first_entry().filter(|first| first.key().0 <= now)?;
        Some(first.remove())
    }

    /// Removes all events that match the predicate.
    pub fn cancel(&mut self, is_cancelled: impl Fn(Event) -> bool) {
        self.events.retain(|_, event| !is_cancelled(*event));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_popped_in_time_order() {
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
