//! The leader's side of an append stream on a framed connection.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt, TryStreamExt};
use quorate_proto::peer::{AppendRequest, AppendResponse, AppendResponseFrame};
use tokio::sync::{oneshot, watch};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::commits::Demand;
use super::keepalive::with_pings;
use super::{APPENDS_PATH, Connection, split};
use crate::transport::Transport;

/// Returns whether the follower responds to an append. A stream's first append tests whether the logs match. Later ones
/// without entries only announce the commit index, so a response would tell the leader nothing.
pub fn has_response(append: &AppendRequest, is_first: bool) -> bool {
    is_first || !append.entries.is_empty()
}

/// Returns whether a message is only a ping. Raft doesn't see it, because it would extend the leader lease.
pub fn is_ping(append: &AppendRequest) -> bool {
    append.vote.is_none()
}

/// Sends appends and returns their responses. Dropping them closes the connection.
pub(crate) fn send(
    connection: Connection,
    appends: impl Stream<Item = AppendRequest> + Send + 'static,
    demand: watch::Sender<Demand>,
    ping_interval: Duration,
    has_ping_response: Arc<AtomicBool>,
) -> impl Stream<Item = Result<AppendResponse, Status>> + Unpin {
    let (reader, writer) = split::<AppendResponseFrame, AppendRequest>(connection);
    // After a write error, reading fails too.
    let sending = AbortOnDropHandle::new(tokio::spawn(with_pings(appends, ping_interval).map(Ok).forward(writer)));
    let frames = reader.map_err(|error| Status::aborted(error.to_string()));
    frames.try_filter_map(move |AppendResponseFrame { response, has_readers }| {
        let _keep = &sending;
        if response.is_some() {
            demand.send_if_modified(|demand| std::mem::replace(&mut demand.has_readers, has_readers) != has_readers);
        } else {
            has_ping_response.store(true, Ordering::Relaxed);
        }
        ready(Ok(response))
    })
}

/// Moves the replication to one follower from gRPC to a framed connection.
#[derive(Default)]
pub struct Upgrade {
    opened: Option<oneshot::Receiver<Connection>>,
    last_success: Option<Instant>,
}

impl Upgrade {
    /// Returns a future that completes once [`take`](Self::take) has a connection.
    pub fn prepare(&mut self, transport: Transport, target: u64) -> impl Future<Output = ()> + use<> {
        let (sender, opened) = oneshot::channel();
        self.opened = Some(opened);
        let interval = transport.upgrade_interval();
        let remaining = self.last_success.map(|at| interval.saturating_sub(at.elapsed())).unwrap_or_default();
        async move {
            // The short streams that search for the follower's last matching entry end before this.
            tokio::time::sleep(remaining.max(transport.timing().heartbeat)).await;
            loop {
                if let Some(connection) = transport.open_framed(target, APPENDS_PATH).await {
                    // Fails only if the replication has stopped.
                    let _ = sender.send(connection);
                    return;
                }
                tokio::time::sleep(interval).await;
            }
        }
    }

    pub fn take(&mut self) -> Option<Connection> {
        let connection = self.opened.take()?.try_recv().ok()?;
        self.last_success = Some(Instant::now());
        Some(connection)
    }
}
