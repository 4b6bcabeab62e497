//! Recovery from data loss and corruption, at startup and at runtime. Shared by the server and the simulator.
//!
//! Only the pure function [`decision::decide`] chooses an action. The other modules collect its inputs or perform one
//! action:
//!
//! | module | purpose |
//! |---|---|
//! | [`start`] | the startup loop: inspect, decide, act |
//! | [`inspect`], [`consistency`] | open the WAL and the store, and classify their faults |
//! | [`running`], [`scrub`] | the same loop at runtime, and the daily scrub that finds faults |
//! | [`snapshot_space`] | replace a store that leaves no space for a snapshot beside it |
//! | [`replace`], [`quarantine`] | request this member's replacement, and quarantine its old data |
//! | [`force`], [`salvage`] | `--force-new-cluster`, also with a corrupt WAL |
//! | [`removal`] | tell a removed member whether it has writes that a forced cluster lacks |
//! | [`live_copy`] | start on a copy that was taken while the member ran |
//! | [`peers`] | record the peer URLs, for a start without data |
//!
//! Every inspection detects faults afresh, so a transient fault leaves no trace. The data directory records only what
//! inspection can't find: data loss that peers have reported, an outdated store, and a completed replacement.

mod consistency;
mod decision;
mod error;
mod force;
mod inspect;
mod live_copy;
mod peers;
mod quarantine;
mod removal;
mod replace;
mod running;
mod salvage;
mod scrub;
mod snapshot_space;
mod start;

use std::path::Path;

pub use error::Error;
pub use force::ForceFlag;
pub use live_copy::{PURGE_DELAY, RunningMarker};
pub use peers::record_peers;
use quorate_api::waiting::Waiting;
use quorate_config::{Config, Url};
use quorate_member::data_dir::DataDir;
use quorate_member::process_id::ProcessId;
use quorate_store as store;
use quorate_tls::net::dial::Dialer;
use quorate_wal::{self as wal, Wal};
pub use removal::forced_removals_route;
pub use running::{ExitReason, Supervisor};
pub use start::{OpenedMember, StartOutcome};

/// The environment that recovery runs in, apart from the disk ([`DataDir`]) and the network ([`Dialer`]).
pub trait Host {
    fn wal_options(&self) -> wal::Options;

    fn store_options(&self) -> store::Options;

    /// Opens a WAL and starts its writer.
    fn open_wal(&self, dir: &Path) -> Result<(Wal, wal::Recovered), wal::Error> {
        Wal::open(dir, self.wal_options())
    }

    /// Returns whether the data directory was copied while its member ran. Call it only before the member runs.
    fn is_live_copy(&self, _data_dir: &DataDir) -> bool {
        false
    }

    /// Tells monitoring that this start rebuilds a corrupt store. The member then looks healthy, but its disk may fail.
    fn report_rebuilt_store(&self) {}

    /// Tells monitoring whether the running member's WAL is corrupt.
    fn report_corrupt_wal(&self, _is_corrupt: bool) {}

    /// Chooses the ID of a replacement member.
    fn successor_of(&self, _former_id: u64) -> u64 {
        rand::random()
    }

    /// Returns whether this process listens at a peer URL.
    fn listens_at(&self, url: &Url) -> impl Future<Output = bool>;

    /// Until `work` completes, serves `process_id` to peers and rejects their RPCs.
    fn serve_peers_during<T>(&self, _process_id: ProcessId, work: impl Future<Output = T>) -> impl Future<Output = T> {
        work
    }

    /// Until `work` completes, serves `reason` to clients and health probes, and `process_id` to peers.
    fn serve_during<T>(
        &self,
        reason: Waiting,
        process_id: ProcessId,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = T>;
}

/// The context shared by all recovery steps.
pub struct Recovery<'a, H> {
    pub config: &'a Config,
    pub data_dir: &'a DataDir,
    pub dial: &'a Dialer,
    pub host: &'a H,
}
