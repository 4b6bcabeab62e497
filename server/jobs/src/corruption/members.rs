//! Collects the KV hashes of all members at one revision, and raises CORRUPT alarms.

use std::io;
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_backoff::Backoff;
use quorate_consensus as consensus;
use quorate_machine::background;
use quorate_proto::peer::{HashKvRequest, HashKvResponse};
use quorate_proto::served::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::served::etcdserverpb::{self as pb};
use quorate_store::{self as store, HashKv, Refusal, Store};
use tonic::Status;

use super::comparison::{self, Agreed, NotCompared, Said, Verdict};

/// Maximum number of attempts per comparison. It restarts if it races with a compaction.
const ATTEMPTS: usize = 3;
/// Backoff while waiting for enough responses to form a majority.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_millis(500));
/// Member ID for an alarm when the corrupt member can't be identified, as in etcd.
const ANY_MEMBER: u64 = 0;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Raft(#[from] consensus::Error),
    #[error("the history of this member can't be read")]
    Store(#[from] store::Error),
    #[error("failed to run the thread that reads the history of this member")]
    Thread(#[from] io::Error),
}

/// Compares this member's KV hash with its peers' hashes.
#[derive(Clone)]
pub struct Members {
    pub raft: consensus::Handle,
    pub store: Store,
}

/// Result of one round of hash requests.
pub struct Comparison {
    pub own: HashKv,
    /// Reports from the members that could be compared, including this one.
    pub said: Vec<(u64, Said)>,
    pub not_compared: Vec<(u64, NotCompared)>,
}

impl Comparison {
    pub fn verdict(&self) -> Verdict {
        comparison::compare_hashes(&self.said, self.said.len() + self.not_compared.len())
    }

    /// Formats all reports for a log line.
    pub fn told(&self) -> String {
        let each = self.said.iter().map(|(member, said)| format!("{member:x}: {said}"));
        each.collect::<Vec<_>>().join(", ")
    }

    pub fn log_not_compared(&self) {
        for (member, reason) in &self.not_compared {
            tracing::warn!(
                remote_peer_id = format!("{member:x}"),
                revision = self.own.hash_revision,
                compact_revision = self.own.compact_revision,
                %reason,
                "nothing was compared with a member"
            );
        }
    }

    fn was_passed_by_compaction(&self) -> bool {
        self.not_compared.iter().any(|(_, reason)| !matches!(reason, NotCompared::NoAnswer(_)))
    }
}

impl Members {
    pub fn own_id(&self) -> u64 {
        self.raft.identity().member_id
    }

    pub fn others(&self) -> Vec<u64> {
        let members = self.raft.status().members.into_iter().map(|member| member.id);
        members.filter(|id| *id != self.own_id()).collect()
    }

    /// Compares the whole history at the current revision.
    pub async fn compare_now(&self) -> Result<Comparison, Error> {
        let mut attempt = 1;
        loop {
            self.raft.read_barrier().await?;
            let (request, others) = (self.at_present(), self.others());
            let (own, answers) = tokio::join!(self.own(request.revision), self.ask(&others, request));
            let own = match own {
                Err(Error::Store(store::Error::Refused(Refusal::Compacted))) if attempt < ATTEMPTS => {
                    attempt += 1;
                    continue;
                }
                own => own?,
            };
            let comparison = self.compare(own, answers).await?;
            if attempt == ATTEMPTS || !comparison.was_passed_by_compaction() {
                return Ok(comparison);
            }
            attempt += 1;
        }
    }

    /// Like [`Members::compare_now`], but retries up to the request timeout while there is no majority and some members
    /// were skipped. Members that start together may respond a little late.
    pub async fn decide(&self) -> Result<Comparison, Error> {
        let late = Instant::now() + self.raft.request_timeout();
        let mut backoff = RETRY;
        loop {
            let comparison = self.compare_now().await?;
            let is_decided = comparison.verdict() != Verdict::NoMajority || comparison.not_compared.is_empty();
            if is_decided || Instant::now() > late {
                return Ok(comparison);
            }
            backoff.wait().await;
        }
    }

    /// Compares the hashes that all members have stored at a compaction.
    pub async fn compare_compaction(&self, own: HashKv) -> Result<Comparison, Error> {
        let request = HashKvRequest { revision: own.hash_revision, of_compaction: true, ..self.at_present() };
        let answers = self.ask(&self.others(), request).await;
        self.compare(own, answers).await
    }

    /// Returns whether any of these members responds to a hash request for the current revision.
    pub async fn answers(&self, members: &[u64]) -> bool {
        self.ask(members, self.at_present()).await.iter().any(|(_, answer)| answer.is_ok())
    }

    /// Builds a hash request for the current revision. The revision is read before the applied index, so that the index
    /// covers the entry that created the revision.
    fn at_present(&self) -> HashKvRequest {
        let revision = self.store.revision();
        HashKvRequest { revision, applied: self.store.applied().index, of_compaction: false }
    }

    async fn own(&self, revision: i64) -> Result<HashKv, Error> {
        let store = self.store.clone();
        Ok(background::run("hash", move || store.hash_kv(revision)).await??)
    }

    async fn ask(&self, members: &[u64], request: HashKvRequest) -> Vec<(u64, Result<HashKvResponse, Status>)> {
        join_all(members.iter().map(async |member| (*member, self.raft.peer_hash_kv(*member, request).await))).await
    }

    /// Interprets the responses. Reads the committed revision only after all members have responded, so that an intact member can't be ahead
    /// of it.
    async fn compare(
        &self,
        own: HashKv,
        answers: Vec<(u64, Result<HashKvResponse, Status>)>,
    ) -> Result<Comparison, Error> {
        self.raft.read_barrier().await?;
        let agreed = Agreed { revision: self.store.revision(), compact_revision: self.store.compact_revision() };
        let mut said = vec![(self.own_id(), Said::Hash(own.hash))];
        let mut not_compared = Vec::new();
        for (member, answer) in answers {
            let read = answer.map_err(|status| NotCompared::NoAnswer(status.message().to_owned()));
            match read.and_then(|answer| comparison::read(&own, &answer, agreed)) {
                Ok(what) => said.push((member, what)),
                Err(reason) => not_compared.push((member, reason)),
            }
        }
        Ok(Comparison { own, said, not_compared })
    }

    /// Raises the alarms that a comparison requires. Returns false if one couldn't be raised.
    pub async fn raise(&self, comparison: &Comparison) -> bool {
        let blamed = match comparison.verdict() {
            Verdict::Same => return true,
            Verdict::Differ(members) => members,
            Verdict::NoMajority => vec![ANY_MEMBER],
        };
        let mut all = true;
        for member_id in blamed {
            tracing::error!(
                corrupted_member_id = format!("{member_id:x}"),
                revision = comparison.own.hash_revision,
                compact_revision = comparison.own.compact_revision,
                members = comparison.told(),
                "found hash mismatch"
            );
            let alarm = pb::AlarmMember { member_id, alarm: pb::AlarmType::Corrupt as i32 };
            if !self.store.alarms().contains(&alarm) {
                all &= self.alarm(alarm).await;
            }
        }
        all
    }

    async fn alarm(&self, alarm: pb::AlarmMember) -> bool {
        let pb::AlarmMember { member_id, alarm } = alarm;
        let request = pb::AlarmRequest { action: AlarmAction::Activate as i32, member_id, alarm };
        let request = pb::InternalRaftRequest { alarm: Some(request), ..Default::default() };
        match self.raft.propose_as_root(request).await {
            Ok(_) => true,
            Err(error) => {
                tracing::error!(%error, corrupted_member_id = format!("{member_id:x}"), "failed to raise the CORRUPT alarm");
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::capture;

    use super::*;

    #[test]
    fn member_skipped_by_corruption_check_is_logged() {
        let own = HashKv { hash: 1, compact_revision: -1, hash_revision: 5, revision: 5 };
        let not_compared = vec![(0xab, NotCompared::NoAnswer("it is stopped".to_owned()))];
        let comparison = Comparison { own, said: Vec::new(), not_compared };
        let logged = capture::lines(|| comparison.log_not_compared()).concat();
        // This message has been documented since the first release, so users search for it.
        assert!(logged.contains("nothing was compared with a member"), "{logged}");
    }
}
