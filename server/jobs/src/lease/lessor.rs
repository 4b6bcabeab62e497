//! The lessor: the handle through which the server renews leases and queries their TTLs.

use std::sync::Arc;
use std::time::Duration;

use quorate_consensus as consensus;
use quorate_store::Store;
use quorate_telemetry::metrics::Metrics;
use tokio::sync::{mpsc, oneshot};

use super::leader::Leader;

/// Capacity of the request channel to the lease loop.
const QUEUE: usize = 16 << 10;

/// Handle to the lease loop. Cheap to clone. Every member has one, but requests only succeed on the leader.
#[derive(Clone)]
pub struct Lessor {
    raft: consensus::Handle,
    requests: mpsc::Sender<Request>,
}

/// A request to the lease loop.
pub(super) struct Request {
    pub question: Question,
    /// Dropped without a response if this member isn't the leader.
    pub answer: oneshot::Sender<Answer>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Question {
    /// Renews a lease. Returns its granted TTL in seconds.
    Renew(i64),
    /// Returns a lease's remaining TTL in whole seconds.
    Remaining(i64),
    /// Checkpoints all leases. Returns `None`.
    RecordAll,
}

/// Result of a [`Question`]: a TTL, or `None` if the lease doesn't exist.
pub(super) type Answer = Result<Option<i64>, consensus::Error>;

impl Lessor {
    /// Spawns the lease loop, which runs until Raft stops or the last handle is dropped.
    pub fn start(raft: consensus::Handle, store: Store, metrics: Arc<Metrics>, election_timeout: Duration) -> Self {
        let (requests, receiver) = mpsc::channel(QUEUE);
        let leader = Leader { raft: raft.clone(), store, metrics, extension: election_timeout };
        tokio::spawn(leader.run(receiver));
        Self { raft, requests }
    }

    /// Returns whether this member believes that it is the leader. A quorum confirms this before each response.
    pub fn leads(&self) -> bool {
        self.raft.is_leader()
    }

    /// Renews a lease and returns its TTL in seconds. Returns `None` if the lease doesn't exist or has expired.
    /// Works only on the leader.
    pub async fn renew(&self, id: i64) -> Result<Option<i64>, consensus::Error> {
        self.ask(Question::Renew(id)).await
    }

    /// Returns a lease's remaining whole seconds, or `None` if the lease doesn't exist. Works only on the leader.
    pub async fn remaining_s(&self, id: i64) -> Result<Option<i64>, consensus::Error> {
        self.ask(Question::Remaining(id)).await
    }

    /// Checkpoints the remaining TTL of every lease for the next leader. Call this before a leader shuts down.
    pub async fn record_all(&self, limit: Duration) {
        if !self.leads() {
            return;
        }
        match tokio::time::timeout(limit, self.ask(Question::RecordAll)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(%error, "failed to checkpoint leases before shutdown"),
            Err(_) => tracing::warn!("timed out checkpointing leases before shutdown"),
        }
    }

    async fn ask(&self, question: Question) -> Answer {
        let (answer, answered) = oneshot::channel();
        let asked = async {
            self.requests.send(Request { question, answer }).await.map_err(|_| consensus::Error::Stopped)?;
            answered.await.unwrap_or(Err(consensus::Error::NotLeader))
        };
        tokio::time::timeout(self.raft.request_timeout(), asked).await.unwrap_or(Err(consensus::Error::Timeout))
    }
}
