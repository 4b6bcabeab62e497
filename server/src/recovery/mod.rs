//! What a member does about lost or damaged data, at its start and while it runs. The server and the simulator both run this code.
//!
//! [`decision::decide`] is the only place that chooses an action. It is a pure function of the facts. The other files gather facts or carry
//! out one action:
//!
//! | file | job |
//! |---|---|
//! | [`start`] | the loop at a start: inspect, decide, act |
//! | [`inspect`], [`agreement`] | open the log and the store, and name their fault |
//! | [`running`], [`scrub`] | the same loop for a running member, and the daily check that finds its faults |
//! | [`replace`], [`former`] | have the others replace this member, and keep its old data |
//! | [`force`], [`salvage`] | `--force-new-cluster`, also with a damaged log |
//! | [`peers`] | record the others' addresses, for a start without data |
//!
//! A fault is found again at each look, so a fault that passes leaves no trace. Only what can't be found again is recorded in the data
//! directory: that the others know more than this member, and that they have replaced it.

mod agreement;
mod decision;
mod error;
mod force;
mod former;
mod inspect;
mod peers;
mod replace;
mod running;
mod salvage;
mod scrub;
mod start;

use std::path::Path;

pub use error::Error;
pub use peers::record_peers;
use quorate_config::{Config, Url};
use quorate_member::data_folder::DataFolder;
use quorate_member::process_id::ProcessId;
use quorate_store as store;
use quorate_tls::net::dial::Dial;
use quorate_wal::{self as wal, Wal};
pub use running::{Ended, Supervisor};
pub use start::{Opened, Start};

/// What recovery needs from its machine, besides the disk of the [`DataFolder`] and the network of the [`Dial`].
pub trait Host {
    fn wal_options(&self) -> wal::Options;

    fn store_options(&self) -> store::Options;

    /// Opens a log, and starts to write it.
    fn open_wal(&self, dir: &Path) -> Result<(Wal, wal::Recovered), wal::Error> {
        Wal::open(dir, self.wal_options())
    }

    /// Returns the id of the member that replaces another one.
    fn successor_of(&self, _former_id: u64) -> u64 {
        rand::random()
    }

    /// Returns whether this process listens at a peer URL.
    fn listens_at(&self, url: &Url) -> impl Future<Output = bool>;

    /// Answers clients and probes with `reason` until `work` is done, and other members with `process_id`.
    fn answer_during<T>(
        &self,
        reason: String,
        process_id: ProcessId,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = T>;
}

/// The recovery of one process.
pub struct Recovery<'a, H> {
    pub config: &'a Config,
    pub folder: &'a DataFolder,
    pub dial: &'a Dial,
    pub host: &'a H,
}
