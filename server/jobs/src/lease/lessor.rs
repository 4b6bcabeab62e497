//! The interface to the times of leases for the rest of the server.

use std::sync::Arc;
use std::time::Duration;

use quorate_consensus as consensus;
use quorate_store::Store;
use quorate_telemetry::metrics::Metrics;
use tokio::sync::{mpsc, oneshot};

use super::leader::Leader;

/// Most requests that may wait for the leader's next round.
const QUEUE: usize = 16 << 10;

/// Handle to the times of leases. Clones are cheap. Every member has one, but only the leader's responses.
#[derive(Clone)]
pub struct Lessor {
    raft: consensus::Handle,
    requests: mpsc::Sender<Request>,
}

/// A request to a member as the leader.
pub(super) struct Request {
    pub question: Question,
    /// Dropped if the member doesn't lead.
    pub answer: oneshot::Sender<Answer>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Question {
    /// Restarts a lease's time. The response is its full time in seconds.
    Renew(i64),
    /// Asks for a lease's remaining whole seconds.
    Remaining(i64),
    /// Records the remaining times of all leases. The response has no number.
    RecordAll,
}

/// Answer to a [`Question`]. `None` if the lease doesn't exist.
pub(super) type Answer = Result<Option<i64>, consensus::Error>;

impl Lessor {
    /// Starts counting, until Raft ends or the last handle is dropped.
    pub fn start(raft: consensus::Handle, store: Store, metrics: Arc<Metrics>, election_timeout: Duration) -> Self {
        let (requests, receiver) = mpsc::channel(QUEUE);
        let leader = Leader { raft: raft.clone(), store, metrics, extension: election_timeout };
        tokio::spawn(leader.run(receiver));
        Self { raft, requests }
    }

    /// Returns whether this member leads, as far as it knows. A quorum confirms it before each answer.
    pub fn leads(&self) -> bool {
        self.raft.is_leader()
    }

    /// Restarts a lease's time and returns it in seconds. Returns `None` if the lease doesn't exist or has expired.
    /// Works only on the leader.
    pub async fn renew(&self, id: i64) -> Result<Option<i64>, consensus::Error> {
        self.ask(Question::Renew(id)).await
    }

    /// Returns a lease's remaining whole seconds, or `None` if the lease doesn't exist. Works only on the leader.
    pub async fn remaining_s(&self, id: i64) -> Result<Option<i64>, consensus::Error> {
        self.ask(Question::Remaining(id)).await
    }

    /// Records how much time all leases have left, for the next leader. To be called before a leader stops.
    pub async fn record_all(&self, limit: Duration) {
        if !self.leads() {
            return;
        }
        match tokio::time::timeout(limit, self.ask(Question::RecordAll)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(%error, "failed to record the remaining times of leases before stopping"),
            Err(_) => tracing::warn!("the remaining times of some leases were not recorded in time before stopping"),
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
