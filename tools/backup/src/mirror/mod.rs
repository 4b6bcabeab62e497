//! Live migration: replicates every revision of a source cluster to a target restored from its snapshot, until the
//! cut-over.
//!
//! - [`Mirror`] connects to both clusters and resumes at the target's revision.
//! - [`watch`] streams the source's events, and [`assembler`] assembles them into revisions.
//! - [`apply`] pipelines revisions to the target. [`request`] builds transactions that tolerate reordering, and
//!   [`coalesce`] coalesces mass deletes into ranges.
//! - [`lease`] and [`lease_keepalive`] keep the target's leases alive.
//! - [`cutover`] performs the cut-over. [`Divergence`] describes why the clusters can't converge.
//! - [`serve`] exposes the [`Status`] over HTTP.

mod apply;
mod assembler;
mod coalesce;
mod cutover;
mod divergence;
mod error;
mod follow;
mod lease;
mod lease_keepalive;
mod member;
mod request;
mod revision;
mod serve;
mod status;
mod watch;

use std::path::PathBuf;

use tokio::net::TcpListener;
use tokio::sync::mpsc;

pub use cutover::{AccountCopier, Cutover, CutoverRejection};
pub use divergence::Divergence;
pub use error::{Error, Side};
pub use follow::Mirror;
pub use status::{MirrorMonitor, Phase, Status};

use crate::etcd::ClusterAccess;

/// Maximum number of queued cut-over requests.
const REQUESTS_MAX: usize = 4;

/// Runs the mirror and serves its status. After a divergence, the mirror stops, but its status is still served.
pub async fn run(
    source: ClusterAccess,
    target: ClusterAccess,
    copier: AccountCopier,
    listener: TcpListener,
    token_file: PathBuf,
) -> std::io::Result<Error> {
    let monitor = MirrorMonitor::default();
    let (sender, requests) = mpsc::channel(REQUESTS_MAX);
    let state = serve::HttpState { monitor: monitor.clone(), requests: sender, token_file };
    let mirror = async {
        let error = Mirror::new(source, target, copier, monitor.clone(), requests).run().await;
        if matches!(error, Error::Diverged(_)) {
            monitor.on_diverged(error.to_string());
            std::future::pending::<()>().await;
        }
        error
    };
    tokio::select! {
        error = mirror => Ok(error),
        served = state.serve(listener) => Err(served.err().unwrap_or_else(|| std::io::ErrorKind::BrokenPipe.into())),
    }
}
