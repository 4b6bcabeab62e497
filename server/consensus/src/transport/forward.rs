//! Forwards proposals to the leader in batches.

use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::mark;
use quorate_proto::peer::{ProposeOutcome, ProposeRequest};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use super::Transport;
use crate::status::Status;

/// Limits of the queued proposals. A full queue applies backpressure. A larger proposal fits only into an empty queue.
const QUEUE_CAPACITY: usize = 16 << 10;
const QUEUE_BYTES: usize = 16 << 20;
/// Size limits of one batch.
const MAX_BATCH_PROPOSALS: usize = 1024;
const MAX_BATCH_BYTES: usize = 1 << 20;
/// Maximum number of concurrent Propose RPCs. Each lasts until its proposals are committed.
pub const MAX_RPCS_IN_FLIGHT: usize = 64;

pub struct Forwarder {
    queue: mpsc::Sender<QueuedProposal>,
    free_bytes: Arc<Semaphore>,
}

struct QueuedProposal {
    leader: u64,
    data: Bytes,
    /// Dropped without a result if the RPC failed and the outcome is unknown.
    decided: oneshot::Sender<ProposeOutcome>,
    _bytes: OwnedSemaphorePermit,
}

impl Forwarder {
    /// Spawns the forwarding task, which watches `status` for leader changes.
    pub fn start(transport: Transport, status: watch::Receiver<Status>) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_CAPACITY);
        tokio::spawn(run(Arc::new(transport), status, waiting));
        Self { queue, free_bytes: Arc::new(Semaphore::new(QUEUE_BYTES)) }
    }

    /// Forwards one proposal. Returns `None` if the RPC failed, so that the outcome is unknown.
    pub async fn send(&self, leader: u64, data: Bytes) -> Option<ProposeOutcome> {
        let (decided, decision) = oneshot::channel();
        let bytes = self.free_bytes.clone().acquire_many_owned(data.len().min(QUEUE_BYTES) as u32).await.ok()?;
        self.queue.send(QueuedProposal { leader, data, decided, _bytes: bytes }).await.ok()?;
        decision.await.ok()
    }
}

async fn run(transport: Arc<Transport>, status: watch::Receiver<Status>, mut waiting: mpsc::Receiver<QueuedProposal>) {
    let permits = Arc::new(Semaphore::new(MAX_RPCS_IN_FLIGHT));
    let mut held = None;
    while let Some(first) = if held.is_some() { held.take() } else { waiting.recv().await } {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let leader = first.leader;
        let mut bytes = first.data.len();
        let mut batch = vec![first];
        while batch.len() < MAX_BATCH_PROPOSALS && bytes < MAX_BATCH_BYTES {
            match waiting.try_recv() {
                Ok(next) if next.leader == leader => {
                    bytes += next.data.len();
                    batch.push(next);
                }
                Ok(next) => {
                    held = Some(next);
                    break;
                }
                Err(_) => break,
            }
        }
        // Proposals whose clients have given up would only delay the others.
        batch.retain(|proposal| !proposal.decided.is_closed());
        if batch.is_empty() {
            continue;
        }
        let (transport, status) = (transport.clone(), status.clone());
        tokio::spawn(async move {
            send_batch(&transport, status, leader, batch).await;
            drop(permit);
        });
    }
}

async fn send_batch(
    transport: &Transport,
    mut status: watch::Receiver<Status>,
    leader: u64,
    batch: Vec<QueuedProposal>,
) {
    let (data, decided): (Vec<_>, Vec<_>) = batch.into_iter().map(|waiting| (waiting.data, waiting.decided)).unzip();
    let is_successor = |member: u64| member != 0 && member != leader;
    if is_successor(status.borrow().leader) {
        mark!("raft: leader changes before proposals are forwarded");
        for decided in decided {
            // The requester may have stopped waiting.
            let _ = decided.send(ProposeOutcome::NotLeader);
        }
        return;
    }
    // Once another member is leader, give this RPC only one more RPC timeout. The number of RPCs in flight is limited,
    // so a hung former leader could otherwise block forwarding to the new one.
    let overdue = async {
        // Fails only if Raft has shut down.
        let _ = status.wait_for(|status| is_successor(status.leader)).await;
        tokio::time::sleep(transport.timing().rpc).await;
    };
    let result = tokio::select! {
        result = transport.propose(leader, ProposeRequest { requests: data }) => result,
        () = overdue => Err(tonic::Status::deadline_exceeded("the former leader does not respond")),
    };
    match result {
        Ok(response) => {
            for (decided, outcome) in decided.into_iter().zip(response.outcomes()) {
                let _ = decided.send(outcome);
            }
        }
        Err(status) => {
            // Drops the senders, which reports that the outcome is unknown.
            tracing::debug!(leader = format!("{leader:x}"), %status, "a forwarded batch got no response");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;
    use crate::membership::Member;
    use crate::testing::{Fixture, PEER_ID, TEST_TIMEOUT, transport};

    #[tokio::test]
    async fn abandoned_proposals_fill_queue_only_to_its_byte_limit() {
        let (queue, waiting) = mpsc::channel(QUEUE_CAPACITY);
        let forwarder = Forwarder { queue, free_bytes: Arc::new(Semaphore::new(QUEUE_BYTES)) };
        let data = Bytes::from(vec![0; QUEUE_BYTES / 2]);
        for _ in 0..3 {
            assert_eq!(forwarder.send(PEER_ID, data.clone()).now_or_never(), None);
        }
        assert_eq!(waiting.len(), 2);
    }

    #[tokio::test]
    async fn proposal_forwarded_to_hung_leader_times_out_after_leader_change() {
        let fixture = Fixture::new();
        let transport = transport(Duration::from_millis(1));
        let hanging = Member { id: PEER_ID, peer_urls: vec![fixture.peer_url()], is_learner: false };
        let status = watch::Sender::new(Status { leader: PEER_ID, members: vec![hanging], ..Status::default() });
        transport.track_membership(status.subscribe());
        while transport.urls(PEER_ID).is_empty() {
            tokio::task::yield_now().await;
        }
        let forwarder = Forwarder::start(transport, status.subscribe());
        let sent = forwarder.send(PEER_ID, Bytes::new());
        tokio::pin!(sent);
        let hung_peer = fixture.hung_peer.try_clone().unwrap();
        let called = tokio::task::spawn_blocking(move || hung_peer.accept().unwrap());
        let _connection = tokio::select! {
            outcome = &mut sent => panic!("the leader hangs: {outcome:?}"),
            connection = called => connection.unwrap(),
        };

        status.send_modify(|status| status.leader = 3);
        assert_eq!(tokio::time::timeout(TEST_TIMEOUT, sent).await.unwrap(), None, "it may have the request");
        assert_eq!(
            forwarder.send(PEER_ID, Bytes::new()).await,
            Some(ProposeOutcome::NotLeader),
            "it never got this one"
        );
    }
}
