//! Linearizable reads by read index. Concurrent reads are batched into one round.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_format::position::Position;
use tokio::sync::{mpsc, oneshot, watch};

use crate::handle::{Core, Error, Handle};
use crate::status::Status;

/// Maximum number of reads queued for the next read index round.
const QUEUE_CAPACITY: usize = 64 << 10;
/// How long a read index round waits for a leader before retrying, as in etcd. A round that fails after this long logs
/// a warning.
const READ_INDEX_RETRY_TIME: Duration = Duration::from_millis(500);
/// After a serializable read, more are expected until this many entries have been applied.
const SERIALIZABLE_READ_ENTRIES: u64 = 10_000;

type ReadResult = Result<(), Error>;

pub struct Reads {
    queue: mpsc::Sender<oneshot::Sender<ReadResult>>,
    /// The applied index up to which serializable reads are expected.
    serializable_until: AtomicU64,
}

pub struct ReadQueue(mpsc::Receiver<oneshot::Sender<ReadResult>>);

impl Reads {
    pub fn new() -> (Self, ReadQueue) {
        let (queue, waiting) = mpsc::channel(QUEUE_CAPACITY);
        (Self { queue, serializable_until: AtomicU64::new(0) }, ReadQueue(waiting))
    }

    /// Waits for the next read index round. The caller must apply a timeout.
    pub async fn barrier(&self) -> ReadResult {
        let (done, confirmed) = oneshot::channel();
        self.queue.send(done).await.map_err(|_| Error::Stopped)?;
        confirmed.await.map_err(|_| Error::Stopped)?
    }
}

impl Handle {
    /// Call before a client's read. Waits for the [`read_barrier`](Self::read_barrier), unless the read is serializable.
    pub async fn prepare_read(&self, is_serializable: bool) -> Result<(), Error> {
        if !is_serializable {
            return self.read_barrier().await;
        }
        self.0.reads.serializable_until.store(self.applied() + SERIALIZABLE_READ_ENTRIES, Ordering::Relaxed);
        Ok(())
    }

    /// Returns whether clients read this member's store without asking the leader, and so would notice a late commit.
    pub(crate) fn has_readers(&self) -> bool {
        self.0.store.watch().counters().streams() > 0
            || self.applied() < self.0.reads.serializable_until.load(Ordering::Relaxed)
    }
}

/// Runs read index rounds until the last handle is dropped. Reads that arrive during a round are batched into the next
/// one, because the current round could miss a write acknowledged just before they arrived.
pub fn serve(raft: &Handle, is_stalled: watch::Receiver<bool>, mut waiting: ReadQueue) {
    let inner = Arc::downgrade(&raft.0);
    tokio::spawn(async move {
        let mut round = Vec::new();
        while waiting.0.recv_many(&mut round, QUEUE_CAPACITY).await > 0 {
            let Some(raft) = inner.upgrade().map(Handle) else { return };
            let mut is_slow = false;
            loop {
                round.retain(|read: &oneshot::Sender<ReadResult>| !read.is_closed());
                if round.is_empty() {
                    if is_slow {
                        tracing::warn!(
                            timeout = ?raft.request_timeout(),
                            "timed out waiting for read index response (local node might have slow network)"
                        );
                    }
                    break;
                }
                let started = Instant::now();
                let result: fn() -> ReadResult = match run_round(&raft, is_stalled.clone()).await {
                    Ok(()) => || Ok(()),
                    // Fail fast, so that the client can try another member.
                    Err(Error::DiskFull) => || Err(Error::DiskFull),
                    Err(Error::Stopped) => return,
                    Err(error) => {
                        // A fast failure, such as "not leader", doesn't deserve a warning.
                        if started.elapsed() >= READ_INDEX_RETRY_TIME {
                            is_slow = true;
                            tracing::warn!(
                                "retry-timeout" = ?READ_INDEX_RETRY_TIME,
                                %error,
                                "waiting for ReadIndex response took too long, retrying"
                            );
                        } else {
                            tracing::debug!(%error, "a read-index round failed");
                        }
                        raft.0.observer.read_barrier_failed(false);
                        let mut status = raft.watch_status();
                        status.mark_unchanged();
                        if let Ok(Err(_)) = tokio::time::timeout(Duration::from_millis(20), status.changed()).await {
                            // Raft has shut down.
                            return;
                        }
                        continue;
                    }
                };
                for read in round.drain(..) {
                    // The reader may have stopped waiting.
                    let _ = read.send(result());
                }
                break;
            }
        }
    });
}

async fn run_round(raft: &Handle, is_stalled: watch::Receiver<bool>) -> ReadResult {
    let mut status = raft.watch_status();
    let (leader, term) =
        match tokio::time::timeout(READ_INDEX_RETRY_TIME, status.wait_for(|status| status.leader != 0)).await {
            Ok(Ok(status)) => (status.leader, status.term),
            Ok(Err(_)) => return Err(Error::Stopped),
            Err(_) => return Err(Error::NoLeader),
        };
    let index = tokio::select! {
        biased;
        index = request_read_index(raft, leader) => index?,
        // Retry with the new leader instead of waiting for an unresponsive one.
        changed = status.wait_for(|status| (status.leader, status.term) != (leader, term)) => {
            return Err(changed.map_or(Error::Stopped, |_| Error::LeaderFailed));
        }
    };
    wait_applied(index, term, raft.0.applied.clone(), status, is_stalled).await
}

async fn request_read_index(raft: &Handle, leader: u64) -> Result<u64, Error> {
    if let Some(mixed) = raft.mixed() {
        return Ok(mixed.read_index(false).await?.index);
    }
    let core = raft.core()?;
    if leader == core.identity.member_id {
        return core.read_index().await;
    }
    let call = core.transport.read_index(leader, core.logged_vote());
    // One round trip to the leader, and at most one from there to a quorum.
    match tokio::time::timeout(2 * core.transport.timing().rpc, call).await {
        Ok(Ok(index)) => Ok(index),
        Ok(Err(_)) | Err(_) => Err(Error::Timeout),
    }
}

/// Waits until this member has applied the read index returned by the leader of `term`.
///
/// Fails if the term changes, because the index may then never be reached: it can refer to the leader's uncommitted
/// first entry. Also fails if the store is stalled on a full disk.
async fn wait_applied(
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

impl Core {
    /// Returns an index that covers every acknowledged write, after a quorum has confirmed that this member still
    /// leads. Fails on other members.
    pub(crate) async fn read_index(&self) -> Result<u64, Error> {
        Ok(self.confirm_leadership().await?.index)
    }

    /// Confirms that this member leads, and waits until it has applied an entry of its own term. All entries of former
    /// leaders are then committed. Fails on other members.
    pub(crate) async fn catch_up_as_leader(&self, is_stalled: watch::Receiver<bool>) -> ReadResult {
        let term = self.status.borrow().term;
        let index = self.read_index().await?;
        match wait_applied(index, term, self.applied.clone(), self.status.clone(), is_stalled).await {
            Err(Error::LeaderFailed) => Err(Error::NotLeader),
            waited => waited,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
