//! Chooses the recovery action for a data fault. Pure logic without clock or I/O.
//! docs/concepts/automatic-recovery.md has the same table.

use std::time::Duration;

use quorate_config::OnDataLoss;

/// How long a possibly transient fault must persist before the member is replaced, which is irreversible.
pub const GRACE_BEFORE_REPLACEMENT: Duration = Duration::from_secs(60);
/// How long an I/O error at startup must persist before the member rebuilds its store, salvages its WAL or exits.
pub const IO_ERROR_GRACE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The WAL has a checksum mismatch, or has lost entries.
    WalCorrupt,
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
    StoreCorrupt,
    StoreUnreadable,
    /// An earlier run found that the store leaves no space for the leader's snapshot. The store may be deleted by now.
    StoreOutdated,
    /// An earlier run left a data loss marker in the data directory. Either it detected a loss that isn't visible in
    /// the WAL or the store, or it was interrupted while switching to a new member ID.
    Recorded,
}

impl Fault {
    fn affects_store(self) -> bool {
        matches!(self, Self::StoreCorrupt | Self::StoreUnreadable)
    }

    pub fn is_io_error(self) -> bool {
        matches!(self, Self::WalUnreadable | Self::StoreUnreadable)
    }
}

/// Whether the member has peers that could replace it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerPresence {
    /// The cluster has no other members, or this member's ID is lost.
    Absent,
    /// The readable data doesn't show whether there are peers.
    Unknown,
    Known,
}

#[derive(Debug, Clone, Copy)]
pub struct FaultState {
    pub fault: Fault,
    /// How long this process has observed a fault without interruption.
    pub lasted: Duration,
    /// Whether the fault was found at runtime rather than at startup.
    pub is_running: bool,
    /// Whether the data directory was copied while its member ran.
    pub is_live_copy: bool,
    /// Whether the WAL is intact and starts at index 1.
    pub wal_is_complete: bool,
    /// Whether the cluster can replace a member automatically. A mixed one can't.
    pub can_replace: bool,
    pub peers: PeerPresence,
    /// Whether this start applies `--force-new-cluster`.
    pub is_forced: bool,
    pub on_data_loss: OnDataLoss,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryAction {
    /// Change nothing, and inspect the data again later.
    Wait,
    /// Replay the whole WAL into an empty store. A running member must restart first.
    RebuildStore,
    /// Replace the store with a snapshot of another member, and keep the WAL.
    FetchStore,
    /// Create a new WAL from the readable entries.
    SalvageWal,
    /// Continue without the end of the WAL, which a live copy has missed.
    AcceptCopiedWal,
    /// Request that the cluster replace this member with a new member ID.
    Replace,
    /// Keep serving the readable data, and log repair instructions.
    Serve,
    /// Exit with the reason.
    Stop(StopReason),
}

/// Why a member exits instead of being replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// The fault needs manual repair.
    Fault,
    PeersUnknown,
    /// `--on-data-loss=stop`.
    Policy,
    /// The takeover isn't finalized.
    Mixed,
}

pub fn decide(state: FaultState) -> RecoveryAction {
    let action = if state.is_running { while_running(state) } else { at_start(state) };
    let grace = match (action, state.fault) {
        (RecoveryAction::Replace, Fault::WalEmpty) => GRACE_BEFORE_REPLACEMENT,
        (_, fault) if !fault.is_io_error() => Duration::ZERO,
        // A running member keeps serving while it waits, so it always gets the longer grace period.
        _ if action == RecoveryAction::Replace || state.is_running => GRACE_BEFORE_REPLACEMENT,
        _ => IO_ERROR_GRACE,
    };
    if state.lasted < grace { RecoveryAction::Wait } else { action }
}

fn at_start(state: FaultState) -> RecoveryAction {
    let FaultState { fault, wal_is_complete, peers, is_forced, .. } = state;
    let accepts_copy = state.is_live_copy && peers == PeerPresence::Absent && state.on_data_loss != OnDataLoss::Stop;
    match fault {
        _ if fault.affects_store() && wal_is_complete => RecoveryAction::RebuildStore,
        _ if fault.affects_store() && is_forced => RecoveryAction::Stop(StopReason::Fault),
        Fault::StoreOutdated if peers == PeerPresence::Known => RecoveryAction::FetchStore,
        Fault::StoreOutdated | Fault::Recorded => replace(state),
        _ if is_forced => RecoveryAction::SalvageWal,
        Fault::WalCorrupt if accepts_copy => RecoveryAction::AcceptCopiedWal,
        Fault::WalVolumeMissing => RecoveryAction::Stop(StopReason::Fault),
        _ => replace(state),
    }
}

fn while_running(state: FaultState) -> RecoveryAction {
    let can_rebuild = state.fault.affects_store() && state.wal_is_complete;
    match state.peers {
        PeerPresence::Known if state.can_replace || !can_rebuild => replace(state),
        _ if can_rebuild => RecoveryAction::RebuildStore,
        _ => RecoveryAction::Serve,
    }
}

fn replace(state: FaultState) -> RecoveryAction {
    match (state.peers, state.on_data_loss) {
        (PeerPresence::Absent, _) => RecoveryAction::Stop(StopReason::Fault),
        _ if !state.can_replace => RecoveryAction::Stop(StopReason::Mixed),
        (PeerPresence::Unknown, _) => RecoveryAction::Stop(StopReason::PeersUnknown),
        (PeerPresence::Known, OnDataLoss::Stop) => RecoveryAction::Stop(StopReason::Policy),
        (PeerPresence::Known, OnDataLoss::Replace) => RecoveryAction::Replace,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULTS: [Fault; 9] = [
        Fault::WalCorrupt,
        Fault::WalUnreadable,
        Fault::WalMissing,
        Fault::WalEmpty,
        Fault::WalVolumeMissing,
        Fault::StoreCorrupt,
        Fault::StoreUnreadable,
        Fault::StoreOutdated,
        Fault::Recorded,
    ];

    /// Returns the state of a starting member that has peers and a long-standing `fault`.
    fn fault_state(fault: Fault) -> FaultState {
        FaultState {
            fault,
            lasted: Duration::MAX,
            is_running: false,
            is_live_copy: false,
            wal_is_complete: false,
            can_replace: true,
            peers: PeerPresence::Known,
            is_forced: false,
            on_data_loss: OnDataLoss::Replace,
        }
    }

    fn all_states() -> impl Iterator<Item = FaultState> {
        let all = FAULTS.into_iter().map(fault_state);
        let all = all.flat_map(|state| [0, 10, 59, 60].map(|s| FaultState { lasted: Duration::from_secs(s), ..state }));
        let all = all.flat_map(|state| [false, true].map(|is_running| FaultState { is_running, ..state }));
        let all = all.flat_map(|state| [false, true].map(|is_live_copy| FaultState { is_live_copy, ..state }));
        let all = all.flat_map(|state| [false, true].map(|wal_is_complete| FaultState { wal_is_complete, ..state }));
        let all = all.flat_map(|state| [false, true].map(|can_replace| FaultState { can_replace, ..state }));
        let all = all.flat_map(|state| {
            [PeerPresence::Absent, PeerPresence::Unknown, PeerPresence::Known]
                .map(|peers| FaultState { peers, ..state })
        });
        let all = all.flat_map(|state| [false, true].map(|is_forced| FaultState { is_forced, ..state }));
        all.flat_map(|state| {
            [OnDataLoss::Replace, OnDataLoss::Stop].map(|on_data_loss| FaultState { on_data_loss, ..state })
        })
    }

    #[test]
    fn replacement_respects_grace_period_and_on_data_loss_flag() {
        for state in all_states().filter(|state| decide(*state) == RecoveryAction::Replace) {
            let is_transient = state.fault.is_io_error() || state.fault == Fault::WalEmpty;
            assert!(!is_transient || state.lasted >= GRACE_BEFORE_REPLACEMENT, "{state:?}");
            assert_eq!((state.peers, state.on_data_loss), (PeerPresence::Known, OnDataLoss::Replace), "{state:?}");
            assert!(state.can_replace, "{state:?}");
            assert!(state.is_running || state.fault != Fault::WalVolumeMissing, "{state:?}");
        }
    }

    #[test]
    fn wal_salvage_needs_force_flag_and_store_rebuild_needs_full_wal() {
        for state in all_states() {
            match decide(state) {
                RecoveryAction::SalvageWal => {
                    assert!(state.is_forced && !state.is_running, "{state:?}")
                }
                RecoveryAction::RebuildStore => {
                    assert!(state.wal_is_complete && state.fault.affects_store(), "{state:?}")
                }
                RecoveryAction::AcceptCopiedWal => {
                    assert!(state.is_live_copy && state.peers == PeerPresence::Absent && !state.is_running, "{state:?}")
                }
                RecoveryAction::FetchStore => assert_eq!(state.fault, Fault::StoreOutdated),
                RecoveryAction::Serve => assert!(state.is_running, "{state:?}"),
                RecoveryAction::Wait => assert!(state.lasted < GRACE_BEFORE_REPLACEMENT, "{state:?}"),
                RecoveryAction::Replace | RecoveryAction::Stop(_) => {}
            }
        }
    }

    #[test]
    fn each_fault_maps_to_expected_recovery_action() {
        let stop = RecoveryAction::Stop(StopReason::Fault);
        let (wal, store) = (fault_state(Fault::WalCorrupt), fault_state(Fault::StoreCorrupt));
        let alone = |state| FaultState { peers: PeerPresence::Absent, ..state };
        let running = |state| FaultState { is_running: true, ..state };
        for (state, expected) in [
            (FaultState { lasted: Duration::ZERO, ..wal }, RecoveryAction::Replace),
            (alone(wal), stop),
            (FaultState { is_live_copy: true, ..alone(wal) }, RecoveryAction::AcceptCopiedWal),
            (FaultState { is_live_copy: true, on_data_loss: OnDataLoss::Stop, ..alone(wal) }, stop),
            (FaultState { peers: PeerPresence::Unknown, ..wal }, RecoveryAction::Stop(StopReason::PeersUnknown)),
            (FaultState { on_data_loss: OnDataLoss::Stop, ..wal }, RecoveryAction::Stop(StopReason::Policy)),
            (FaultState { is_forced: true, ..wal }, RecoveryAction::SalvageWal),
            (fault_state(Fault::WalVolumeMissing), stop),
            (FaultState { lasted: IO_ERROR_GRACE, ..fault_state(Fault::WalUnreadable) }, RecoveryAction::Wait),
            (FaultState { lasted: IO_ERROR_GRACE, ..alone(fault_state(Fault::WalUnreadable)) }, stop),
            (store, RecoveryAction::Replace),
            (FaultState { is_forced: true, ..store }, stop),
            (FaultState { wal_is_complete: true, ..store }, RecoveryAction::RebuildStore),
            (
                FaultState { on_data_loss: OnDataLoss::Stop, ..fault_state(Fault::StoreOutdated) },
                RecoveryAction::FetchStore,
            ),
            (running(store), RecoveryAction::Replace),
            (running(alone(store)), RecoveryAction::Serve),
            (FaultState { wal_is_complete: true, ..running(alone(store)) }, RecoveryAction::RebuildStore),
            (running(alone(wal)), RecoveryAction::Serve),
            (FaultState { can_replace: false, ..running(store) }, RecoveryAction::Stop(StopReason::Mixed)),
            (FaultState { can_replace: false, wal_is_complete: true, ..running(store) }, RecoveryAction::RebuildStore),
        ] {
            assert_eq!(decide(state), expected, "{state:?}");
        }
    }
}
