//! The event queue of the discrete-event simulation, ordered by simulated time.

use std::collections::BTreeMap;

use crate::{Id, Time};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The client with this index sends its next request.
    Request(usize),
    /// A request times out. The fields are the client's index and the request number.
    RequestTimeout(usize, u64),
    /// A temporary client sends a single put to a random member.
    OneShotPut,
    /// Temporary clients send a single put to each running member.
    OneShotPutToAll,
    /// A temporary client sends a single put to this member.
    OneShotPutTo(Id),
    /// A temporary client sends a single linearizable read to this member.
    OneShotGetFrom(Id),
    /// The watcher with this index connects or reconnects to a member.
    Watch(usize),
    /// A client performs a random lease operation.
    Lease,
    /// A tenant writes, or its quota changes.
    Tenant,
    /// The administrator requests a random membership change.
    ChangeMembership,
    /// The administrator starts newly added members.
    StartNewMembers,
    /// The administrator replaces a member whose machine was destroyed. The fields are the old and the new member ID.
    Replace(Id, Id),
    /// The administrator defragments a member, takes a backup or transfers leadership.
    Maintain,
    /// The nemesis starts a fault phase.
    StartFaultPhase,
    /// The nemesis injects one random fault.
    InjectFault,
    /// The nemesis makes random links deliver their packets late.
    DeliverLate,
    /// The link from one machine to another starts to hold its packets.
    HoldLink(Id, Id),
    /// The link from one machine to another delivers the oldest packet that it holds.
    ReleasePacket(Id, Id),
    /// The current scenario runs its next step.
    ScenarioStep,
    /// A member restarts, unless it is already running.
    Restart(Id),
    /// A paused member resumes.
    Resume(Id),
    /// A disk's transient faults are healed.
    HealDisk(Id),
    /// The links between two machines are healed.
    HealLink(Id, Id),
    /// The nemesis heals its faults. A minority of the members may stay down or partitioned.
    StartRecoveryPhase,
    /// Checks that a write sent after this time has succeeded.
    CheckWrites(Time),
    /// Sends a linearizable read to every voter, for the liveness checks.
    SendReads,
    /// Checks that a linearizable read at the leader doesn't wait for an fsync. The event fires before a slow disk
    /// could have completed one, and the read must be done by then.
    CheckLeaderRead,
    /// Checks that all voters have served their reads.
    CheckReads,
    /// The nemesis heals all faults. No fault phase follows.
    StartFinalPhase,
    /// Copies a disk for a later rollback.
    CopyDisk,
    /// Rolls a disk back to its copy.
    RollBackDisk,
    /// Picks a member whose next snapshot transfer will be interrupted.
    ArmSnapshotFault,
    /// Clients stop sending requests.
    StopWorkload,
}

impl Event {
    /// Returns whether the event belongs to the current fault or recovery phase. A new recovery phase cancels such
    /// events.
    pub fn is_phase_scoped(self) -> bool {
        match self {
            Self::StartFaultPhase
            | Self::InjectFault
            | Self::ScenarioStep
            | Self::OneShotPut
            | Self::OneShotPutToAll
            | Self::OneShotPutTo(_)
            | Self::OneShotGetFrom(_)
            | Self::StartRecoveryPhase => true,
            Self::DeliverLate | Self::HoldLink(..) | Self::ReleasePacket(..) => true,
            Self::CheckWrites(_) | Self::SendReads | Self::CheckLeaderRead | Self::CheckReads => true,
            Self::Restart(_) | Self::Resume(_) | Self::HealDisk(_) | Self::HealLink(..) => true,
            Self::Request(_) | Self::RequestTimeout(..) | Self::Watch(_) | Self::Lease | Self::Tenant => false,
            Self::ChangeMembership | Self::StartNewMembers | Self::Replace(..) | Self::Maintain => false,
            Self::StartFinalPhase
            | Self::CopyDisk
            | Self::RollBackDisk
            | Self::ArmSnapshotFault
            | Self::StopWorkload => false,
        }
    }
}

#[derive(Default)]
pub struct EventQueue {
    /// Events by time and sequence number, so that simultaneous events keep their insertion order.
    events: BTreeMap<(Time, u64), Event>,
    sequence: u64,
}

impl EventQueue {
    pub fn schedule(&mut self, at: Time, event: Event) {
        self.sequence += 1;
        self.events.insert((at, self.sequence), event);
    }

    pub fn next_time(&self) -> Option<Time> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    /// Returns the time of the next event that matches the predicate.
    pub fn next_time_of(&self, is_wanted: impl Fn(&Event) -> bool) -> Option<Time> {
        self.events.iter().find(|(_, event)| is_wanted(event)).map(|((at, _), _)| *at)
    }

    /// Removes the first event that is due.
    pub fn pop_due(&mut self, now: Time) -> Option<Event> {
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
        let (mut event_queue, at) = (EventQueue::default(), Time::from_secs);
        for (time, event) in
            [(3, Event::StartFaultPhase), (1, Event::Request(1)), (1, Event::Request(2)), (2, Event::StopWorkload)]
        {
            event_queue.schedule(at(time), event);
        }
        event_queue.cancel(|event| event == Event::StopWorkload);
        assert_eq!(
            (event_queue.next_time(), event_queue.next_time_of(|event| *event == Event::StartFaultPhase)),
            (Some(at(1)), Some(at(3)))
        );
        let due: Vec<Event> = std::iter::from_fn(|| event_queue.pop_due(at(2))).collect();
        assert_eq!(due, [Event::Request(1), Event::Request(2)]);
        assert_eq!(event_queue.next_time(), Some(at(3)));
    }
}
