//! The lessor: the handle through which the server renews leases and queries their TTLs.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_consensus as consensus;
use quorate_store::{Store, apply};
use quorate_telemetry::metrics::Metrics;
use tokio::sync::{mpsc, oneshot};

use super::leader::LeaseLoop;

/// Capacity of the request channel to the lease loop.
const QUEUE_CAPACITY: usize = 16 << 10;

/// Handle to the lease loop. Cheap to clone. Every member has one, but requests only succeed on the leader.
#[derive(Clone)]
pub struct Lessor {
    raft: consensus::Handle,
    requests: mpsc::Sender<Request>,
}

/// The revocation of an expired lease. It is proposed when it is first polled.
pub type Revocation = BoxFuture<'static, Result<apply::Response, consensus::Error>>;

pub trait ExpiryObserver: Send + Sync + 'static {
    /// Returns a future that runs `revocation`, and has its result.
    fn observe(&self, lease: i64, revocation: Revocation) -> Revocation;
}

/// A request to the lease loop.
pub(super) struct Request {
    pub op: LeaseOp,
    /// Dropped without a response if this member isn't the leader.
    pub response_tx: oneshot::Sender<LeaseResult>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum LeaseOp {
    /// Renews a lease. Returns its granted TTL in seconds.
    Renew(i64),
    /// Returns a lease's remaining TTL in whole seconds.
    TimeToLive(i64),
    /// Checkpoints all leases. Returns `None`.
    CheckpointAll,
}

/// Result of a [`LeaseOp`]: a TTL, or `None` if the lease doesn't exist.
pub(super) type LeaseResult = Result<Option<i64>, consensus::Error>;

impl Lessor {
    /// Spawns the lease loop, which runs until Raft stops or the last handle is dropped.
    pub fn start(
        raft: consensus::Handle,
        store: Store,
        metrics: Arc<Metrics>,
        observer: impl ExpiryObserver,
        election_timeout: Duration,
    ) -> Self {
        let (requests, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let leader =
            LeaseLoop { raft: raft.clone(), store, metrics, observer: Box::new(observer), extension: election_timeout };
        tokio::spawn(leader.run(receiver));
        Self { raft, requests }
    }

    /// Returns whether this member believes that it is the leader. A quorum confirms this before each response.
    pub fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    /// Renews a lease and returns its TTL in seconds. Returns `None` if the lease doesn't exist or has expired.
    /// Works only on the leader.
    pub async fn renew(&self, id: i64) -> Result<Option<i64>, consensus::Error> {
        self.call(LeaseOp::Renew(id)).await
    }

    /// Returns a lease's remaining whole seconds, or `None` if the lease doesn't exist. Works only on the leader.
    pub async fn remaining_s(&self, id: i64) -> Result<Option<i64>, consensus::Error> {
        self.call(LeaseOp::TimeToLive(id)).await
    }

    /// Checkpoints the remaining TTL of every lease for the next leader. Call this before a leader shuts down.
    pub async fn checkpoint_all(&self, timeout: Duration) {
        if !self.is_leader() || !self.raft.capabilities().lease_checkpoints {
            return;
        }
        match tokio::time::timeout(timeout, self.call(LeaseOp::CheckpointAll)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(%error, "failed to checkpoint leases before shutdown"),
            Err(_) => tracing::warn!("timed out checkpointing leases before shutdown"),
        }
    }

    async fn call(&self, op: LeaseOp) -> LeaseResult {
        let (response_tx, response_rx) = oneshot::channel();
        let response = async {
            self.requests.send(Request { op, response_tx }).await.map_err(|_| consensus::Error::Stopped)?;
            response_rx.await.unwrap_or(Err(consensus::Error::NotLeader))
        };
        tokio::time::timeout(self.raft.request_timeout(), response).await.unwrap_or(Err(consensus::Error::Timeout))
    }
}
