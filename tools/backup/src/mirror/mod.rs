//! The mirror copies every revision of a source cluster to a target, until the cut-over. The target was made from a
//! copy of the source.
//!
//! - [`Mirror`]: connects to both clusters, and continues at the target's revision. [`watch`]: a watch on the source.
//!   [`gather`]: assembles revisions from the watch's responses.
//! - [`apply`]: writes revisions to the target, several at a time. [`request`]: makes transactions that apply revisions
//!   in the right order, even if they arrive in another. [`fold`]: combines large numbers of deletions into ranges.
//! - [`lease`]: decides when to renew the target's leases. [`lease_keepalive`]: renews them.
//! - [`cut`]: the cut-over. [`Divergence`]: reasons why the target can't become equal to the source. [`Status`]:
//!   the progress. [`serve`]: publishes it over HTTP.

mod apply;
mod cut;
mod divergence;
mod error;
mod fold;
mod follow;
mod gather;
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

pub use cut::{Cut, Refusal};
pub use divergence::Divergence;
pub use error::{Error, Side};
pub use follow::Mirror;
pub use status::{Board, Phase, Status};

use crate::etcd::Members;

/// Maximum number of waiting requests for the cut-over.
const REQUESTS_MAX: usize = 4;

/// Runs the mirror and serves its status. After a divergence, the mirror stops, but its status is still served.
pub async fn run(
    source: Members,
    target: Members,
    listener: TcpListener,
    token_file: PathBuf,
) -> std::io::Result<Error> {
    let board = Board::default();
    let (sender, requests) = mpsc::channel(REQUESTS_MAX);
    let front = serve::Front { board: board.clone(), requests: sender, token_file };
    let mirror = async {
        let error = Mirror::new(source, target, board.clone(), requests).run().await;
        if matches!(error, Error::Diverged(_)) {
            board.diverged(error.to_string());
            std::future::pending::<()>().await;
        }
        error
    };
    tokio::select! {
        error = mirror => Ok(error),
        served = front.serve(listener) => Err(served.err().unwrap_or_else(|| std::io::ErrorKind::BrokenPipe.into())),
    }
}
