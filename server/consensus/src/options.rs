//! The settings of Raft on one member.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_member::identity::Identity;
use quorate_tls::net::dial::Dialer;

use crate::membership::rules::ReconfigOptions;
use crate::observer::Observer;

pub struct Options {
    pub identity: Identity,
    pub heartbeat: Duration,
    pub election: Duration,
    pub pre_vote: bool,
    /// Number of applied entries between two snapshots.
    pub snapshot_count: u64,
    /// Number of entries before a snapshot to keep in the log, for followers that lag a little.
    pub catchup_entries: u64,
    /// Minimum number of entries to purge from the Raft log at once.
    pub purge_batch: u64,
    pub max_request_bytes: usize,
    /// Directory for snapshots to send. It must be on the store's file system.
    pub snapshot_dir: PathBuf,
    /// Peer URLs for a joining member to probe before it has received a membership. They let it learn that it was
    /// removed in the meantime.
    pub seed_urls: Vec<String>,
    /// The peer URLs for which peers may dial this process's source address. Usually none.
    pub advertised_urls: Vec<String>,
    /// Connector to the other members.
    pub dial: Dialer,
    pub observer: Arc<dyn Observer>,
    pub rules: ReconfigOptions,
    /// Whether this member has ever been started with `--force-new-cluster`.
    pub was_forced: bool,
}
