//! The lease workload. Each lease has one key. It must not expire until its TTL has passed since the last renewal, and
//! must expire soon after.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_consensus::Error;
use quorate_proto::peer::{LeaseKeepAliveRequest, LeaseTimeToLiveRequest};
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::apply;

use crate::agenda::Event;
use crate::checks::elections::Elections;
use crate::checks::ledger::Ledger;
use crate::cluster::Cluster;
use crate::environment::hardware;
use crate::member::flags::ELECTION;
use crate::member::process::Parts;
use crate::random::Random;
use crate::trace::Actor;
use crate::{Id, Time};

/// Maximum number of leases that are renewed at the same time.
const MOST: usize = 3;
/// Maximum interval between two lease operations.
const PAUSE: Duration = Duration::from_millis(600);
/// Minimum remaining TTL of a lease after a leader change.
const EXTENSION: Duration = Duration::from_secs(ELECTION.as_secs() + 1);

pub struct Leases {
    random: Random,
    last_id: i64,
    /// Leases whose keys exist, as far as their holders know.
    leases: Vec<Lease>,
    heard: Arc<Mutex<Vec<Heard>>>,
    /// The last revision at which the leases' keys were checked.
    looked_at: i64,
}

struct Lease {
    id: i64,
    time: Duration,
    /// Time when the last successful renewal was requested.
    renewed: Time,
    /// Whether the holder still renews the lease.
    is_kept: bool,
    /// Whether a revocation was requested. The lease may then disappear at any time.
    is_revoked: bool,
}

struct Heard {
    id: i64,
    /// Time when the request was sent.
    asked: Time,
    answer: Answer,
}

enum Answer {
    /// The lease exists, and so does its key.
    Granted(Duration),
    Renewed,
    /// A violation: the leader renewed the lease, but kept this checkpointed TTL in seconds, which the next leader
    /// would use.
    StillRecorded(i64),
    /// A violation: the leader of this term renewed the lease, although a newer leader was elected before the request.
    RenewedByFormer(u64),
    /// The lease has this many whole seconds left.
    Remaining(i64),
    Missing,
    /// The lease was revoked, and its key deleted, at this revision.
    Revoked(i64),
}

/// A lease RPC that only the leader can serve.
#[derive(Clone, Copy)]
enum Question {
    Renew,
    Remaining,
}

impl Leases {
    pub fn new(random: Random) -> Self {
        Self { random, last_id: 0, leases: Vec::new(), heard: Arc::default(), looked_at: 0 }
    }

    fn kept(&self) -> Vec<i64> {
        self.leases.iter().filter(|lease| lease.is_kept).map(|lease| lease.id).collect()
    }

    fn find(&mut self, id: i64) -> Option<&mut Lease> {
        self.leases.iter_mut().find(|lease| lease.id == id)
    }

    /// Grants, renews, queries, revokes or abandons a lease at random, and schedules the next operation.
    pub fn hold_leases(&mut self, cluster: &mut Cluster, elections: &Elections) {
        if cluster.phase.is_silent {
            return self.leases.iter_mut().for_each(|lease| lease.is_kept = false);
        }
        let pause = self.random.time(Duration::from_millis(20), PAUSE);
        cluster.agenda.add(cluster.now + pause, Event::Lease);
        if cluster.phase.is_quiet {
            return;
        }
        let running = cluster.running();
        let Some(member) = self.random.pick(&running) else { return };
        let kept = self.kept();
        let action = self.random.below(100);
        match self.random.pick(&kept) {
            Some(id) if action < 5 => self.abandon_lease(cluster, id),
            Some(id) if action < 10 => self.revoke_lease(cluster, member, id),
            Some(id) if action < 20 => self.ask_about_lease(cluster, elections, member, id, Question::Remaining),
            Some(id) if action < 80 || kept.len() == MOST => {
                self.ask_about_lease(cluster, elections, member, id, Question::Renew)
            }
            _ => self.grant_lease(cluster, member),
        }
    }

    /// Renews all held leases through `member`.
    pub fn renew_leases(&mut self, cluster: &mut Cluster, elections: &Elections, member: Id) {
        for id in self.kept() {
            self.ask_about_lease(cluster, elections, member, id, Question::Renew);
        }
    }

    fn abandon_lease(&mut self, cluster: &mut Cluster, id: i64) {
        cluster.log(Actor::Holder, format_args!("stops renewing lease {id}"));
        if let Some(lease) = self.find(id) {
            lease.is_kept = false;
        }
    }

    fn grant_lease(&mut self, cluster: &mut Cluster, member: Id) {
        self.last_id += 1;
        let (id, ttl) = (self.last_id, 2 + self.random.below(2) as i64);
        cluster.log(Actor::Holder, format_args!("sends to member {member}: grant lease {id} with TTL {ttl} s"));
        self.ask_for_lease(cluster, member, id, move |parts| async move {
            let lease = pb::LeaseGrantRequest { id, ttl };
            parts.raft.propose(pb::InternalRaftRequest { lease_grant: Some(lease), ..Default::default() }).await?;
            let (key, value) = (key(id), Bytes::from(format!("held-{id}")));
            let put = pb::PutRequest { key, value, lease: id, ..Default::default() };
            parts.raft.propose(pb::InternalRaftRequest { put: Some(put), ..Default::default() }).await?;
            Ok(Answer::Granted(Duration::from_secs(ttl.unsigned_abs())))
        });
    }

    fn revoke_lease(&mut self, cluster: &mut Cluster, member: Id, id: i64) {
        cluster.log(Actor::Holder, format_args!("sends to member {member}: revoke lease {id}"));
        if let Some(lease) = self.find(id) {
            (lease.is_kept, lease.is_revoked) = (false, true);
        }
        self.ask_for_lease(cluster, member, id, move |parts| async move {
            let lease_revoke = Some(pb::LeaseRevokeRequest { id });
            match parts.raft.propose(pb::InternalRaftRequest { lease_revoke, ..Default::default() }).await? {
                apply::Response::LeaseRevoke(pb::LeaseRevokeResponse { header: Some(header) }) => {
                    Ok(Answer::Revoked(header.revision))
                }
                _ => Ok(Answer::Missing),
            }
        });
    }

    fn ask_about_lease(
        &mut self,
        cluster: &mut Cluster,
        elections: &Elections,
        member: Id,
        id: i64,
        question: Question,
    ) {
        let newest_term = elections.term();
        self.ask_for_lease(cluster, member, id, move |parts| async move {
            let asks_itself = parts.raft.leader_client().is_none();
            let answer = ask_leader(&parts, question, id).await?;
            let recorded = parts.store.lease(id).map_or(0, |lease| lease.remaining_ttl);
            let term = parts.raft.term();
            Ok(match (question, answer) {
                (_, None) => Answer::Missing,
                (Question::Renew, Some(_)) if asks_itself && recorded > 0 => Answer::StillRecorded(recorded),
                (Question::Renew, Some(_)) if asks_itself && term < newest_term => Answer::RenewedByFormer(term),
                (Question::Renew, Some(_)) => Answer::Renewed,
                (Question::Remaining, Some(seconds)) => Answer::Remaining(seconds),
            })
        });
    }

    fn ask_for_lease<F>(&mut self, cluster: &mut Cluster, member: Id, id: i64, ask: impl FnOnce(Parts) -> F)
    where
        F: Future<Output = Result<Answer, Error>> + Send + 'static,
    {
        let Some(member) = cluster.members.get_mut(&member) else { return };
        let Some(parts) = member.parts() else { return };
        let (asked, heard, answer) = (cluster.now, self.heard.clone(), ask(parts));
        member.spawn(async move {
            // Ignore errors: a holder can only rely on acknowledged renewals.
            if let Ok(answer) = answer.await {
                heard.lock().push(Heard { id, asked, answer });
            }
        });
    }

    /// Checks the lease responses, and that no lease has expired early.
    pub fn check_leases(
        &mut self,
        cluster: &mut Cluster,
        ledger: &Ledger,
        elections: &Elections,
    ) -> Result<(), String> {
        let (now, elected, newest) = (cluster.now, elections.last, ledger.newest());
        let heard = std::mem::take(&mut *self.heard.lock());
        for Heard { id, asked, answer } in heard {
            if let Answer::Granted(time) = answer {
                cluster.log(Actor::Holder, format_args!("has lease {id}"));
                self.leases.push(Lease { id, time, renewed: asked, is_kept: true, is_revoked: false });
                // The lease may have expired already, so check the keys again.
                self.looked_at = 0;
                continue;
            }
            if let Answer::Revoked(revision) = answer
                && ledger.at(&key(id), revision).is_some()
            {
                return Err(format!("lease {id} was revoked, but its key still exists at revision {revision}"));
            }
            if let Some(lease) = self.find(id) {
                lease.hear(answer, asked, now, elected)?;
            }
        }
        if self.looked_at == newest {
            return Ok(());
        }
        self.looked_at = newest;
        let is_gone = |lease: &Lease| ledger.at(&key(lease.id), newest).is_none();
        for lease in self.leases.extract_if(.., |lease| is_gone(lease)) {
            cluster.log(Actor::Holder, format_args!("has lost lease {}", lease.id));
            lease.check_end(now, elected)?;
        }
        Ok(())
    }

    /// Checks that all leases have expired. The idle period at the end outlasts every TTL, even if a new leader has
    /// extended it by an election timeout.
    pub fn check_ended_leases(&self) -> Result<(), String> {
        match self.leases.first() {
            Some(lease) => Err(format!("lease {} was last renewed at {:?} and has not expired", lease.id, lease.renewed)),
            None => Ok(()),
        }
    }
}

impl Lease {
    fn hear(&mut self, answer: Answer, asked: Time, now: Time, elected: Time) -> Result<(), String> {
        match answer {
            Answer::Missing => self.check_end(now, elected),
            Answer::Renewed => {
                self.renewed = self.renewed.max(asked);
                Ok(())
            }
            Answer::StillRecorded(seconds) => {
                Err(format!("lease {} was renewed, but the next leader would give it only {seconds} s", self.id))
            }
            Answer::RenewedByFormer(term) => {
                Err(format!("lease {} was renewed by the leader of term {term}, which was replaced", self.id))
            }
            // A new leader extends each lease by an election timeout.
            Answer::Remaining(seconds) if Duration::from_secs(seconds.unsigned_abs()) > self.time + ELECTION => {
                Err(format!("lease {} of {:?} has {seconds} s left", self.id, self.time))
            }
            Answer::Remaining(_) | Answer::Granted(_) | Answer::Revoked(_) => Ok(()),
        }
    }

    /// Checks that the lease is allowed to be gone by `now`, even on the fastest clock. `elected` is the time of the
    /// last election.
    fn check_end(&self, now: Time, elected: Time) -> Result<(), String> {
        let Self { id, time, renewed, is_revoked, .. } = self;
        let end = *renewed + hardware::shortest(*time);
        // A new leader gives a lease its remaining TTL, at least a second, plus an election timeout.
        let extended = if *renewed <= elected && elected < end { elected + hardware::shortest(EXTENSION) } else { end };
        if *is_revoked || now >= end.max(extended) {
            return Ok(());
        }
        Err(format!(
            "lease {id} of {time:?} has expired, but it was renewed at {renewed:?}, and a leader elected at {elected:?}"
        ))
    }
}

/// Serves or forwards a lease RPC, as the Lease service does. Returns `None` if the lease doesn't exist.
async fn ask_leader(Parts { raft, lessor, .. }: &Parts, question: Question, id: i64) -> Result<Option<i64>, Error> {
    let Some((leader, mut client)) = raft.leader_client() else {
        return match question {
            Question::Renew => lessor.renew(id).await,
            Question::Remaining => lessor.remaining_s(id).await,
        };
    };
    let (ids, failed) = (vec![id], |_| Error::LeaderFailed);
    match question {
        Question::Renew => {
            let answer = client.lease_keep_alive(raft.peer_request(leader, LeaseKeepAliveRequest { ids })).await;
            Ok(answer.map_err(failed)?.into_inner().ttls.first().copied().filter(|seconds| *seconds > 0))
        }
        Question::Remaining => {
            let answer = client.lease_time_to_live(raft.peer_request(leader, LeaseTimeToLiveRequest { ids })).await;
            Ok(answer.map_err(failed)?.into_inner().remaining_ttls.first().copied().filter(|seconds| *seconds >= 0))
        }
    }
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
        let mut lease = Lease { id: 1, time: 2 * second, renewed: 5 * second, is_kept: true, is_revoked: false };
        let [start, five, six, seven, eight] = [0, 5, 6, 7, 8].map(Duration::from_secs);
        assert!(lease.check_end(seven, start).is_ok() && lease.check_end(six, start).is_err());
        assert!(lease.check_end(seven, six).is_err() && lease.check_end(eight, six).is_ok(), "a new leader");
        assert!(lease.check_end(seven, seven).is_ok(), "it expired under the previous leader");
        assert!(lease.hear(Answer::Renewed, six, seven, five).is_ok());
        assert!(lease.hear(Answer::Missing, seven, seven, five).is_err());
        assert!(lease.hear(Answer::Remaining(4), seven, seven, five).is_err());
        assert!(lease.hear(Answer::StillRecorded(1), seven, seven, five).is_err());
        lease.is_revoked = true;
        assert!(lease.check_end(seven, start).is_ok());
    }
}
