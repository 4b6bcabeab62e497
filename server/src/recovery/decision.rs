//! Chooses the recovery action for a data fault. Pure logic without clock or I/O. docs/recovery.md has the same table.

use std::time::Duration;

use quorate_config::OnDataLoss;

/// How long a possibly transient fault must persist before the member is replaced, which is irreversible.
pub const GRACE_BEFORE_REPLACEMENT: Duration = Duration::from_secs(60);
/// How long an I/O error at startup must persist before any action that keeps the member ID.
pub const GRACE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The WAL has a checksum mismatch, or has lost entries.
    WalDamaged,
    /// The disk returns I/O errors.
    WalUnreadable,
    /// The WAL directory is gone, or has files but no segments.
    WalMissing,
    /// The WAL directory is empty, and may be an unmounted mount point.
    WalEmpty,
    /// There is no WAL at `--wal-dir` or behind a symlink. If the volume isn't mounted, a new WAL would land on the
    /// wrong disk.
    WalVolumeMissing,
    /// The store has a checksum mismatch, or lacks entries that were purged from the WAL.
    StoreDamaged,
    StoreUnreadable,
    /// An earlier run recorded a replacement, or data loss that inspection can't detect.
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

/// Whether the member has peers that could replace it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Others {
    /// The cluster has no other members, or this member's ID is lost.
    Absent,
    /// The readable data doesn't show whether there are peers.
    Unknown,
    Known,
}

/// The state of `--force-new-cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Force {
    Unset,
    Requested,
    /// The flag took effect on an earlier start, and was left set.
    StillSet,
}

#[derive(Debug, Clone, Copy)]
pub struct Facts {
    pub fault: Fault,
    /// How long this process has observed a fault without interruption.
    pub lasted: Duration,
    /// Whether the fault was found at runtime rather than at startup.
    pub is_running: bool,
    /// Whether the WAL is intact and starts at index 1.
    pub wal_is_complete: bool,
    pub others: Others,
    pub force: Force,
    pub on_data_loss: OnDataLoss,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Change nothing, and inspect the data again later.
    Wait,
    /// Replay the whole WAL into an empty store. A running member must restart first.
    RebuildStore,
    /// Create a new WAL from the readable entries.
    SalvageWal,
    /// Request that the cluster replace this member with a new member ID.
    Replace,
    /// Keep serving the readable data, and log repair instructions.
    Serve,
    /// Exit with the reason.
    Stop(Obstacle),
}

/// Why a member exits instead of being replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The fault needs manual repair.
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

    /// Returns the state of a starting member that has peers and a long-standing `fault`.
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
    fn replacement_respects_grace_period_and_on_data_loss_flag() {
        for facts in all_facts().filter(|facts| decide(*facts) == Action::Replace) {
            let can_pass = facts.fault.is_io_error() || facts.fault == Fault::WalEmpty;
            assert!(!can_pass || facts.lasted >= GRACE_BEFORE_REPLACEMENT, "{facts:?}");
            assert_eq!((facts.others, facts.on_data_loss), (Others::Known, OnDataLoss::Replace), "{facts:?}");
            assert!(facts.is_running || facts.fault != Fault::WalVolumeMissing, "{facts:?}");
        }
    }

    #[test]
    fn data_is_discarded_only_with_force_flag_or_complete_wal() {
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
    fn each_fault_maps_to_expected_recovery_action() {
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
