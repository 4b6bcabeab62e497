//! Linearizable reads by read index. Concurrent reads are batched into one round.
//!
//! A read is released in one way: a round that began after the read arrived got an index from the engine, and this
//! member has applied that index.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use quorate_format::position::Position;
use tokio::sync::{mpsc, oneshot, watch};

use super::Engines;
use crate::error::Error;
use crate::local::Local;
use crate::status::Status;

/// Maximum number of reads queued for the next read index round.
const QUEUE_CAPACITY: usize = 64 << 10;
/// How long a read index round waits for a leader before retrying, as in etcd. A round that fails after this long logs
/// a warning.
const READ_INDEX_RETRY_TIME: Duration = Duration::from_millis(500);

type ReadResult = Result<(), Error>;
type Read = oneshot::Sender<ReadResult>;

pub struct Reads {
    queue: mpsc::Sender<Read>,
}

impl Reads {
    pub(super) fn start(local: Arc<Local>, engines: Weak<Engines>) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_CAPACITY);
        tokio::spawn(serve(local, engines, waiting));
        Self { queue }
    }

    /// Waits for the next read index round. The caller must apply a timeout.
    pub async fn barrier(&self) -> ReadResult {
        let (done, confirmed) = oneshot::channel();
        self.queue.send(done).await.map_err(|_| Error::Stopped)?;
        confirmed.await.map_err(|_| Error::Stopped)?
    }
}

/// Runs read index rounds until the last handle is dropped. Reads that arrive during a round are batched into the next
/// one, because the current round could miss a write acknowledged just before they arrived.
async fn serve(local: Arc<Local>, engines: Weak<Engines>, mut waiting: mpsc::Receiver<Read>) {
    let mut round = Vec::new();
    while waiting.recv_many(&mut round, QUEUE_CAPACITY).await > 0 {
        let Some(engines) = engines.upgrade() else { return };
        let result: fn() -> ReadResult = match run_with_retries(&local, &engines, &mut round).await {
            Ok(()) => || Ok(()),
            Err(Error::DiskFull) => || Err(Error::DiskFull),
            Err(Error::Stopped) => return,
            Err(_) => || Err(Error::Timeout),
        };
        for read in round.drain(..) {
            // The reader may have stopped waiting.
            let _ = read.send(result());
        }
    }
}

/// Repeats a round while any of its readers waits.
async fn run_with_retries(local: &Local, engines: &Engines, round: &mut Vec<Read>) -> ReadResult {
    let mut is_slow = false;
    loop {
        round.retain(|read| !read.is_closed());
        if round.is_empty() {
            break;
        }
        let started = Instant::now();
        match run_round(local, engines).await {
            // With a full disk, fail fast, so that the client can try another member.
            result @ (Ok(()) | Err(Error::DiskFull | Error::Stopped)) => return result,
            Err(error) if started.elapsed() >= READ_INDEX_RETRY_TIME => {
                is_slow = true;
                tracing::warn!(
                    "retry-timeout" = ?READ_INDEX_RETRY_TIME,
                    %error,
                    "waiting for ReadIndex response took too long, retrying"
                );
            }
            Err(error) => tracing::debug!(%error, "a read-index round failed"),
        }
        local.observer.read_barrier_failed(false);
        local.wait_before_retry().await?;
    }
    if is_slow {
        tracing::warn!(
            timeout = ?local.request_timeout,
            "timed out waiting for read index response (local node might have slow network)"
        );
    }
    Err(Error::Timeout)
}

async fn run_round(local: &Local, engines: &Engines) -> ReadResult {
    let mut status = local.status.clone();
    let (leader, term) =
        match tokio::time::timeout(READ_INDEX_RETRY_TIME, status.wait_for(|status| status.leader != 0)).await {
            Ok(Ok(status)) => (status.leader, status.term),
            Ok(Err(_)) => return Err(Error::Stopped),
            Err(_) => return Err(Error::NoLeader),
        };
    let index = tokio::select! {
        biased;
        index = engines.current().read_index(leader) => index?,
        // Retry with the new leader instead of waiting for an unresponsive one.
        changed = status.wait_for(|status| (status.leader, status.term) != (leader, term)) => {
            return Err(changed.map_or(Error::Stopped, |_| Error::LeaderFailed));
        }
    };
    wait_applied(index, term, local.applied.clone(), status, local.is_stalled.subscribe()).await?;
    debug_assert!(local.store.applied().index >= index, "a read sees the entry at its read index {index}");
    Ok(())
}

/// Waits until this member has applied the read index returned by the leader of `term`.
///
/// Fails if the term changes, because the index may then never be reached: it can refer to the leader's uncommitted
/// first entry. Also fails if the store is stalled on a full disk.
pub async fn wait_applied(
    index: u64,
    term: u64,
    mut applied: watch::Receiver<Position>,
    mut status: watch::Receiver<Status>,
    mut is_stalled: watch::Receiver<bool>,
) -> ReadResult {
    tokio::select! {
        biased;
        reached = applied.wait_for(|applied| applied.index >= index) => reached.map(drop).map_err(|_| Error::Stopped),
        ended = status.wait_for(|status| status.term != term) => Err(ended.map_or(Error::Stopped, |_| Error::LeaderFailed)),
        _ = is_stalled.wait_for(|is_stalled| *is_stalled) => Err(Error::DiskFull),
    }
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::capture::Capture;

    use super::*;
    use crate::testing::{Fixture, OWN_ID, PEER_ID, TEST_TIMEOUT};

    #[tokio::test]
    async fn wait_for_read_index_fails_on_term_change_or_full_disk() {
        let applied = watch::Sender::new(Position::new(4, 100));
        let status = watch::Sender::new(Status { leader: 1, term: 5, ..Status::default() });
        let is_stalled = watch::Sender::new(false);
        let wait =
            |index, term| wait_applied(index, term, applied.subscribe(), status.subscribe(), is_stalled.subscribe());
        assert!(wait(100, 5).await.is_ok());
        let waiting = wait(150, 5);
        tokio::pin!(waiting);
        assert!(tokio::time::timeout(Duration::from_millis(50), &mut waiting).await.is_err());
        status.send_modify(|status| (status.leader, status.term) = (2, 6));
        assert!(matches!(waiting.await, Err(Error::LeaderFailed)));

        is_stalled.send_replace(true);
        assert!(wait(100, 6).await.is_ok());
        assert!(matches!(wait(101, 6).await, Err(Error::DiskFull)));
    }

    #[tokio::test]
    async fn read_without_quorum_is_logged_like_etcd() {
        let fixture = Fixture::new();
        let capture = Capture::start();
        let member = fixture.start(fixture.create_wal(&[OWN_ID, PEER_ID])).await;
        let read = tokio::time::timeout(Duration::from_millis(700), member.read_barrier()).await;
        assert!(read.is_err(), "there is no leader");
        for text in [
            r#""msg":"waiting for ReadIndex response took too long, retrying","retry-timeout":"500ms""#,
            r#""msg":"timed out waiting for read index response (local node might have slow network)","timeout":"7s""#,
        ] {
            let logged = async {
                while !capture.lines().iter().any(|line| line.contains(text)) {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            tokio::time::timeout(TEST_TIMEOUT, logged).await.unwrap();
        }
        member.shutdown().await;
    }
}
