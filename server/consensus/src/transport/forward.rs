//! Forwards proposals to the leader in batches.

use std::iter::repeat;
use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::mark;
use quorate_proto::peer::{ProposeOutcome, ProposeRequest};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use super::Transport;
use crate::error::was_never_sent;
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
    // Locked for a while after a failed dial. Each batch would dial again.
    let backoff = Arc::new(Mutex::new(()));
    let mut held = None;
    while let Some(first) = if held.is_some() { held.take() } else { waiting.recv().await } {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        drop(backoff.lock().await);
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
        let (transport, status, backoff) = (transport.clone(), status.clone(), backoff.clone());
        tokio::spawn(async move {
            send_batch(&transport, status, &backoff, leader, batch).await;
            drop(permit);
        });
    }
}

async fn send_batch(
    transport: &Transport,
    mut status: watch::Receiver<Status>,
    backoff: &Mutex<()>,
    leader: u64,
    batch: Vec<QueuedProposal>,
) {
    let (data, decided): (Vec<_>, Vec<_>) = batch.into_iter().map(|waiting| (waiting.data, waiting.decided)).unzip();
    let is_successor = |member: u64| member != 0 && member != leader;
    if is_successor(status.borrow().leader) {
        mark!("raft: leader changes before proposals are forwarded");
        return decide(decided, repeat(ProposeOutcome::NotLeader));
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
        Ok(response) => decide(decided, response.outcomes()),
        Err(error) if was_never_sent(&error) => {
            mark!("raft: proposals are retried after failed dial");
            decide(decided, repeat(ProposeOutcome::NotLeader));
            if let Ok(_locked) = backoff.try_lock() {
                let changed = status.wait_for(|status| status.leader != leader);
                let _ = tokio::time::timeout(transport.timing().heartbeat, changed).await;
            }
        }
        Err(status) => {
            // Drops the senders, which reports that the outcome is unknown.
            tracing::debug!(leader = format!("{leader:x}"), %status, "a forwarded batch got no response");
        }
    }
}

fn decide(requesters: Vec<oneshot::Sender<ProposeOutcome>>, outcomes: impl Iterator<Item = ProposeOutcome>) {
    for (requester, outcome) in requesters.into_iter().zip(outcomes) {
        // It may have stopped waiting.
        let _ = requester.send(outcome);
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
