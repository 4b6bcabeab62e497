//! Chooses what a member does about a fault of its data. Uses no clock, disk or messages. docs/recovery.md has the same table.

use std::time::Duration;

use quorate_config::OnDataLoss;

/// Time after which a fault that can pass leads to a replacement, which can't be undone.
pub const GRACE_BEFORE_REPLACEMENT: Duration = Duration::from_secs(60);
/// Time after which an I/O error at a start leads to any other action. Those keep the member's id.
pub const GRACE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// A checksum is wrong, or the log lacks entries that it had.
    WalDamaged,
    /// The disk returns I/O errors.
    WalUnreadable,
    /// The log's directory is gone, or has only other files than segments.
    WalMissing,
    /// The log's directory is empty. It may be a mount point.
    WalEmpty,
    /// `--wal-dir` or a symbolic link leads to no log. A new log would be on the wrong disk if the volume isn't mounted.
    WalVolumeMissing,
    /// A checksum is wrong, or the store lacks entries that the log doesn't have any more.
    StoreDamaged,
    StoreUnreadable,
    /// An earlier process has recorded a loss that the data doesn't show, or that this member is replaced.
    Recorded,
}

impl Fault {
    fn is_of_store(self) -> bool {
        matches!(self, Self::StoreDamaged | Self::StoreUnreadable)
    }

    pub fn is_io_error(self) -> bool {
        matches!(self, Self::WalUnreadable | Self::StoreUnreadable)
    }
}

/// What a member knows about the other members of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Others {
    /// There are no others, or this member has lost its id.
    Absent,
    /// Nothing that can be read says whether there are any.
    Unknown,
    Known,
}

/// The state of `--force-new-cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Force {
    Unset,
    Requested,
    /// An earlier start has carried it out, and the flag is only still set.
    StillSet,
}

#[derive(Debug, Clone, Copy)]
pub struct Facts {
    pub fault: Fault,
    /// Time for which this process has seen a fault at every look.
    pub lasted: Duration,
    /// Whether the member takes part in its cluster.
    pub is_running: bool,
    /// Whether the log is intact and begins at entry 1.
    pub wal_is_complete: bool,
    pub others: Others,
    pub force: Force,
    pub on_data_loss: OnDataLoss,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Change nothing, and look at the data again.
    Wait,
    /// Apply the whole log to an empty store. A running member restarts for that.
    RebuildStore,
    /// Make a new log of what can be read.
    SalvageWal,
    /// Ask the other members for a new member in the place of this one.
    Replace,
    /// Serve what can be read, and tell the administrator how to repair the rest.
    Serve,
    /// Exit with the reason.
    Stop(Obstacle),
}

/// Reason why a member isn't replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The fault itself needs an administrator.
    Fault,
    OthersUnknown,
    /// `--on-data-loss=stop`.
    Policy,
}

pub fn decide(facts: Facts) -> Action {
    let action = if facts.is_running { while_running(facts) } else { at_start(facts) };
    let grace = match (action, facts.fault) {
        (Action::Replace, Fault::WalEmpty) => GRACE_BEFORE_REPLACEMENT,
        (_, fault) if !fault.is_io_error() => Duration::ZERO,
        // Waiting costs a running member nothing.
        _ if action == Action::Replace || facts.is_running => GRACE_BEFORE_REPLACEMENT,
        _ => GRACE,
    };
    if facts.lasted < grace { Action::Wait } else { action }
}

fn at_start(facts: Facts) -> Action {
    let Facts { fault, wal_is_complete, others, force, .. } = facts;
    let continues_alone = force == Force::Requested || force == Force::StillSet && others == Others::Absent;
    match fault {
        _ if fault.is_of_store() && wal_is_complete => Action::RebuildStore,
        _ if fault.is_of_store() && continues_alone => Action::Stop(Obstacle::Fault),
        Fault::Recorded => replace(facts),
        _ if continues_alone => Action::SalvageWal,
        Fault::WalVolumeMissing => Action::Stop(Obstacle::Fault),
        _ => replace(facts),
    }
}

fn while_running(facts: Facts) -> Action {
    match facts.others {
        Others::Known => replace(facts),
        _ if facts.fault.is_of_store() && facts.wal_is_complete => Action::RebuildStore,
        _ => Action::Serve,
    }
}

fn replace(facts: Facts) -> Action {
    match (facts.others, facts.on_data_loss) {
        (Others::Absent, _) => Action::Stop(Obstacle::Fault),
        (Others::Unknown, _) => Action::Stop(Obstacle::OthersUnknown),
        (Others::Known, OnDataLoss::Stop) => Action::Stop(Obstacle::Policy),
        (Others::Known, OnDataLoss::Replace) => Action::Replace,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULTS: [Fault; 8] = [
        Fault::WalDamaged,
        Fault::WalUnreadable,
        Fault::WalMissing,
        Fault::WalEmpty,
        Fault::WalVolumeMissing,
        Fault::StoreDamaged,
        Fault::StoreUnreadable,
        Fault::Recorded,
    ];

    /// Returns the facts of a member of a cluster that has seen `fault` for a long time at its start.
    fn facts(fault: Fault) -> Facts {
        Facts {
            fault,
            lasted: Duration::MAX,
            is_running: false,
            wal_is_complete: false,
            others: Others::Known,
            force: Force::Unset,
            on_data_loss: OnDataLoss::Replace,
        }
    }

    fn all_facts() -> impl Iterator<Item = Facts> {
        let all = FAULTS.into_iter().map(facts);
        let all = all.flat_map(|facts| [0, 10, 59, 60].map(|s| Facts { lasted: Duration::from_secs(s), ..facts }));
        let all = all.flat_map(|facts| [false, true].map(|is_running| Facts { is_running, ..facts }));
        let all = all.flat_map(|facts| [false, true].map(|wal_is_complete| Facts { wal_is_complete, ..facts }));
        let all = all
            .flat_map(|facts| [Others::Absent, Others::Unknown, Others::Known].map(|others| Facts { others, ..facts }));
        let all = all
            .flat_map(|facts| [Force::Unset, Force::Requested, Force::StillSet].map(|force| Facts { force, ..facts }));
        all.flat_map(|facts| {
            [OnDataLoss::Replace, OnDataLoss::Stop].map(|on_data_loss| Facts { on_data_loss, ..facts })
        })
    }

    #[test]
    fn no_member_is_replaced_for_a_fault_that_can_still_pass_or_against_the_flag() {
        for facts in all_facts().filter(|facts| decide(*facts) == Action::Replace) {
            let can_pass = facts.fault.is_io_error() || facts.fault == Fault::WalEmpty;
            assert!(!can_pass || facts.lasted >= GRACE_BEFORE_REPLACEMENT, "{facts:?}");
            assert_eq!((facts.others, facts.on_data_loss), (Others::Known, OnDataLoss::Replace), "{facts:?}");
            assert!(facts.is_running || facts.fault != Fault::WalVolumeMissing, "{facts:?}");
        }
    }

    #[test]
    fn data_is_given_up_only_with_consent_or_with_a_complete_log() {
        for facts in all_facts() {
            match decide(facts) {
                Action::SalvageWal => assert!(facts.force != Force::Unset && !facts.is_running, "{facts:?}"),
                Action::RebuildStore => assert!(facts.wal_is_complete && facts.fault.is_of_store(), "{facts:?}"),
                Action::Serve => assert!(facts.is_running, "{facts:?}"),
                Action::Wait => assert!(facts.lasted < GRACE_BEFORE_REPLACEMENT, "{facts:?}"),
                Action::Replace | Action::Stop(_) => {}
            }
        }
    }

    #[test]
    fn each_fault_has_its_action() {
        let stop = Action::Stop(Obstacle::Fault);
        let (wal, store) = (facts(Fault::WalDamaged), facts(Fault::StoreDamaged));
        let alone = |facts| Facts { others: Others::Absent, ..facts };
        let running = |facts| Facts { is_running: true, ..facts };
        for (facts, expected) in [
            (Facts { lasted: Duration::ZERO, ..wal }, Action::Replace),
            (alone(wal), stop),
            (Facts { others: Others::Unknown, ..wal }, Action::Stop(Obstacle::OthersUnknown)),
            (Facts { on_data_loss: OnDataLoss::Stop, ..wal }, Action::Stop(Obstacle::Policy)),
            (Facts { force: Force::Requested, ..wal }, Action::SalvageWal),
            (Facts { force: Force::StillSet, ..wal }, Action::Replace),
            (Facts { force: Force::StillSet, ..alone(wal) }, Action::SalvageWal),
            (facts(Fault::WalVolumeMissing), stop),
            (Facts { lasted: GRACE, ..facts(Fault::WalUnreadable) }, Action::Wait),
            (Facts { lasted: GRACE, ..alone(facts(Fault::WalUnreadable)) }, stop),
            (store, Action::Replace),
            (Facts { force: Force::Requested, ..store }, stop),
            (Facts { wal_is_complete: true, ..store }, Action::RebuildStore),
            (running(store), Action::Replace),
            (running(alone(store)), Action::Serve),
            (Facts { wal_is_complete: true, ..running(alone(store)) }, Action::RebuildStore),
            (running(alone(wal)), Action::Serve),
        ] {
            assert_eq!(decide(facts), expected, "{facts:?}");
        }
    }
}
