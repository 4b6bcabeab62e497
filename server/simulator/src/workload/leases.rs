//! The lease workload. Each lease has one key. It must not expire until its TTL has passed since the last renewal, and
//! must expire soon after.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_consensus::{Error, Handle, LeaseOp};
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::apply;

use crate::checks::elections::Elections;
use crate::checks::history::History;
use crate::cluster::Cluster;
use crate::environment::hardware;
use crate::event_queue::Event;
use crate::member::flags::ELECTION_TIMEOUT;
use crate::member::process::Components;
use crate::random::Random;
use crate::trace::Actor;
use crate::{Id, Time};

/// Maximum number of leases that are renewed at the same time.
const MAX_HELD_LEASES: usize = 3;
/// Maximum interval between two lease operations.
const MAX_OPERATION_INTERVAL: Duration = Duration::from_millis(600);
/// Minimum remaining TTL of a lease after a leader change.
const MIN_TTL_AFTER_ELECTION: Duration = Duration::from_secs(ELECTION_TIMEOUT.as_secs() + 1);

pub struct Leases {
    random: Random,
    last_id: i64,
    /// Leases whose keys exist, as far as their holders know.
    leases: Vec<Lease>,
    received: Arc<Mutex<Vec<LeaseCompletion>>>,
    /// The last revision at which the leases' keys were checked.
    checked_revision: i64,
}

struct Lease {
    id: i64,
    ttl: Duration,
    /// Time when the last successful renewal was requested.
    renewed_at: Time,
    /// Whether the holder still renews the lease.
    is_held: bool,
    /// Whether a revocation was requested. The lease may then disappear at any time.
    is_revoked: bool,
}

struct LeaseCompletion {
    id: i64,
    /// Time when the request was sent.
    sent_at: Time,
    response: LeaseResponse,
}

enum LeaseResponse {
    /// The lease exists, and so does its key.
    Granted(Duration),
    Renewed,
    /// A bug: the leader renewed the lease without clearing its checkpointed remaining TTL, given here in seconds.
    /// After a leader change, the lease would expire early.
    StaleCheckpoint(i64),
    /// A bug: a deposed leader renewed the lease, although its successor was elected before the request was sent.
    /// Contains the deposed leader's term.
    RenewedByStaleLeader(u64),
    /// The lease has this many whole seconds left.
    TimeToLive(i64),
    Missing,
    /// The lease was revoked, and its key deleted, at this revision.
    Revoked(i64),
}

/// A lease RPC that only the leader can serve.
#[derive(Clone, Copy)]
enum LeaseRpc {
    Renew,
    TimeToLive,
}

impl Leases {
    pub fn new(random: Random) -> Self {
        Self { random, last_id: 0, leases: Vec::new(), received: Arc::default(), checked_revision: 0 }
    }

    fn held(&self) -> Vec<i64> {
        self.leases.iter().filter(|lease| lease.is_held).map(|lease| lease.id).collect()
    }

    fn find(&mut self, id: i64) -> Option<&mut Lease> {
        self.leases.iter_mut().find(|lease| lease.id == id)
    }

    /// Grants, renews, queries, revokes or abandons a lease at random, and schedules the next operation.
    pub fn run_random_operation(&mut self, cluster: &mut Cluster, elections: &Elections) {
        if cluster.phase.is_workload_stopped {
            return self.leases.iter_mut().for_each(|lease| lease.is_held = false);
        }
        let pause = self.random.duration(Duration::from_millis(20), MAX_OPERATION_INTERVAL);
        cluster.event_queue.schedule(cluster.now + pause, Event::Lease);
        if cluster.phase.is_read_mostly {
            return;
        }
        let running = cluster.running();
        let Some(member) = self.random.pick(&running) else { return };
        let held = self.held();
        let action = self.random.below(100);
        match self.random.pick(&held) {
            Some(id) if action < 5 => self.abandon_lease(cluster, id),
            Some(id) if action < 10 => self.revoke_lease(cluster, member, id),
            Some(id) if action < 20 => self.send_rpc(cluster, elections, member, id, LeaseRpc::TimeToLive),
            Some(id) if action < 80 || held.len() == MAX_HELD_LEASES => {
                self.send_rpc(cluster, elections, member, id, LeaseRpc::Renew)
            }
            _ => self.grant_lease(cluster, member),
        }
    }

    /// Renews all held leases through `member`.
    pub fn renew_leases(&mut self, cluster: &mut Cluster, elections: &Elections, member: Id) {
        for id in self.held() {
            self.send_rpc(cluster, elections, member, id, LeaseRpc::Renew);
        }
    }

    fn abandon_lease(&mut self, cluster: &mut Cluster, id: i64) {
        cluster.log(Actor::LeaseHolder, format_args!("stops renewing lease {id}"));
        if let Some(lease) = self.find(id) {
            lease.is_held = false;
        }
    }

    fn grant_lease(&mut self, cluster: &mut Cluster, member: Id) {
        self.last_id += 1;
        let (id, ttl) = (self.last_id, 2 + self.random.below(2) as i64);
        cluster.log(Actor::LeaseHolder, format_args!("sends to member {member}: grant lease {id} with TTL {ttl} s"));
        self.spawn_request(cluster, member, id, move |components| async move {
            let lease = pb::LeaseGrantRequest { id, ttl };
            components.raft.propose(pb::InternalRaftRequest { lease_grant: Some(lease), ..Default::default() }).await?;
            let (key, value) = (key(id), Bytes::from(format!("held-{id}")));
            let put = pb::PutRequest { key, value, lease: id, ..Default::default() };
            components.raft.propose(pb::InternalRaftRequest { put: Some(put), ..Default::default() }).await?;
            Ok(LeaseResponse::Granted(Duration::from_secs(ttl.unsigned_abs())))
        });
    }

    fn revoke_lease(&mut self, cluster: &mut Cluster, member: Id, id: i64) {
        cluster.log(Actor::LeaseHolder, format_args!("sends to member {member}: revoke lease {id}"));
        if let Some(lease) = self.find(id) {
            (lease.is_held, lease.is_revoked) = (false, true);
        }
        self.spawn_request(cluster, member, id, move |components| async move {
            let lease_revoke = Some(pb::LeaseRevokeRequest { id });
            match components.raft.propose(pb::InternalRaftRequest { lease_revoke, ..Default::default() }).await? {
                apply::Response::LeaseRevoke(pb::LeaseRevokeResponse { header: Some(header) }, _) => {
                    Ok(LeaseResponse::Revoked(header.revision))
                }
                _ => Ok(LeaseResponse::Missing),
            }
        });
    }

    fn send_rpc(&mut self, cluster: &mut Cluster, elections: &Elections, member: Id, id: i64, rpc: LeaseRpc) {
        let newest_term = elections.term();
        self.spawn_request(cluster, member, id, move |components| async move {
            let is_local = is_served_locally(&components.raft);
            let response = call_leader(&components, rpc, id).await?;
            let recorded = components.store.lease(id).map_or(0, |lease| lease.remaining_ttl);
            let term = components.raft.term();
            Ok(match (rpc, response) {
                (_, None) => LeaseResponse::Missing,
                (LeaseRpc::Renew, Some(_)) if is_local && recorded > 0 => LeaseResponse::StaleCheckpoint(recorded),
                (LeaseRpc::Renew, Some(_)) if is_local && term < newest_term => {
                    LeaseResponse::RenewedByStaleLeader(term)
                }
                (LeaseRpc::Renew, Some(_)) => LeaseResponse::Renewed,
                (LeaseRpc::TimeToLive, Some(seconds)) => LeaseResponse::TimeToLive(seconds),
            })
        });
    }

    fn spawn_request<F>(&mut self, cluster: &mut Cluster, member: Id, id: i64, request: impl FnOnce(Components) -> F)
    where
        F: Future<Output = Result<LeaseResponse, Error>> + Send + 'static,
    {
        let Some(member) = cluster.members.get_mut(&member) else { return };
        let Some(components) = member.components() else { return };
        let (sent_at, received, response) = (cluster.now, self.received.clone(), request(components));
        member.spawn(async move {
            // Ignore errors: a holder can only rely on acknowledged renewals.
            if let Ok(response) = response.await {
                received.lock().push(LeaseCompletion { id, sent_at, response });
            }
        });
    }

    /// Checks the lease responses, and that no lease has expired early.
    pub fn check_leases(
        &mut self,
        cluster: &mut Cluster,
        history: &History,
        elections: &Elections,
    ) -> Result<(), String> {
        let (now, elected, newest) = (cluster.now, elections.last_elected_at, history.latest_revision());
        let received = std::mem::take(&mut *self.received.lock());
        for LeaseCompletion { id, sent_at, response } in received {
            if let LeaseResponse::Granted(ttl) = response {
                cluster.log(Actor::LeaseHolder, format_args!("has lease {id}"));
                self.leases.push(Lease { id, ttl, renewed_at: sent_at, is_held: true, is_revoked: false });
                // The lease may have expired already, so check the keys again.
                self.checked_revision = 0;
                continue;
            }
            if let LeaseResponse::Revoked(revision) = response
                && history.at(&key(id), revision).is_some()
            {
                return Err(format!("lease {id} was revoked, but its key still exists at revision {revision}"));
            }
            if let Some(lease) = self.find(id) {
                lease.check_response(response, sent_at, now, elected)?;
            }
        }
        if self.checked_revision == newest {
            return Ok(());
        }
        self.checked_revision = newest;
        let is_gone = |lease: &Lease| history.at(&key(lease.id), newest).is_none();
        for lease in self.leases.extract_if(.., |lease| is_gone(lease)) {
            cluster.log(Actor::LeaseHolder, format_args!("has lost lease {}", lease.id));
            lease.check_expiry(now, elected)?;
        }
        Ok(())
    }

    /// Checks that all leases have expired. The idle period at the end outlasts every TTL, even if a new leader has
    /// extended it by an election timeout.
    pub fn check_all_expired(&self) -> Result<(), String> {
        match self.leases.first() {
            Some(lease) => {
                Err(format!("lease {} was last renewed at {:?} and has not expired", lease.id, lease.renewed_at))
            }
            None => Ok(()),
        }
    }
}

impl Lease {
    fn check_response(
        &mut self,
        response: LeaseResponse,
        sent_at: Time,
        now: Time,
        elected: Time,
    ) -> Result<(), String> {
        match response {
            LeaseResponse::Missing => self.check_expiry(now, elected),
            LeaseResponse::Renewed => {
                self.renewed_at = self.renewed_at.max(sent_at);
                Ok(())
            }
            LeaseResponse::StaleCheckpoint(seconds) => {
                Err(format!("lease {} was renewed, but the next leader would give it only {seconds} s", self.id))
            }
            LeaseResponse::RenewedByStaleLeader(term) => {
                Err(format!("lease {} was renewed by the leader of term {term}, which was replaced", self.id))
            }
            // A new leader extends each lease by an election timeout.
            LeaseResponse::TimeToLive(seconds)
                if Duration::from_secs(seconds.unsigned_abs()) > self.ttl + ELECTION_TIMEOUT =>
            {
                Err(format!("lease {} of {:?} has {seconds} s left", self.id, self.ttl))
            }
            LeaseResponse::TimeToLive(_) | LeaseResponse::Granted(_) | LeaseResponse::Revoked(_) => Ok(()),
        }
    }

    /// Checks that a lease that is gone at `now` didn't expire early, allowing for clock drift on the leader. `elected`
    /// is the time of the last election, which extends leases.
    fn check_expiry(&self, now: Time, elected: Time) -> Result<(), String> {
        let Self { id, ttl, renewed_at, is_revoked, .. } = self;
        let end = *renewed_at + hardware::on_fastest_clock(*ttl);
        // A new leader gives a lease its remaining TTL, at least a second, plus an election timeout.
        let extended = if *renewed_at <= elected && elected < end {
            elected + hardware::on_fastest_clock(MIN_TTL_AFTER_ELECTION)
        } else {
            end
        };
        if *is_revoked || now >= end.max(extended) {
            return Ok(());
        }
        Err(format!(
            "lease {id} of {ttl:?} has expired, but it was renewed at {renewed_at:?}, and a leader elected at \
             {elected:?}"
        ))
    }
}

/// Serves or forwards a lease RPC, as the Lease service does. Returns `None` if the lease doesn't exist.
async fn call_leader(
    Components { raft, lessor, .. }: &Components,
    rpc: LeaseRpc,
    id: i64,
) -> Result<Option<i64>, Error> {
    let (op, min_ttl) = match rpc {
        LeaseRpc::Renew if is_served_locally(raft) => return lessor.renew(id).await,
        LeaseRpc::TimeToLive if is_served_locally(raft) => return lessor.remaining_s(id).await,
        LeaseRpc::Renew => (LeaseOp::Renew(id), 1),
        LeaseRpc::TimeToLive => (LeaseOp::TimeToLive(id), 0),
    };
    let ttl = raft.engine().forward_lease(raft.leader(), op).await.map_err(|_| Error::LeaderFailed)?;
    Ok((ttl >= min_ttl).then_some(ttl))
}

fn is_served_locally(raft: &Handle) -> bool {
    raft.is_leader() || raft.leader() == 0
}

fn key(lease: i64) -> Bytes {
    Bytes::from(format!("lease-{lease}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_early_lease_expiry() {
        let second = Duration::from_secs(1);
        let mut lease = Lease { id: 1, ttl: 2 * second, renewed_at: 5 * second, is_held: true, is_revoked: false };
        let [start, five, six, seven, eight] = [0, 5, 6, 7, 8].map(Duration::from_secs);
        assert!(lease.check_expiry(seven, start).is_ok() && lease.check_expiry(six, start).is_err());
        assert!(lease.check_expiry(seven, six).is_err() && lease.check_expiry(eight, six).is_ok(), "a new leader");
        assert!(lease.check_expiry(seven, seven).is_ok(), "it expired under the previous leader");
        assert!(lease.check_response(LeaseResponse::Renewed, six, seven, five).is_ok());
        assert!(lease.check_response(LeaseResponse::Missing, seven, seven, five).is_err());
        assert!(lease.check_response(LeaseResponse::TimeToLive(4), seven, seven, five).is_err());
        assert!(lease.check_response(LeaseResponse::StaleCheckpoint(1), seven, seven, five).is_err());
        lease.is_revoked = true;
        assert!(lease.check_expiry(seven, start).is_ok());
    }
}
