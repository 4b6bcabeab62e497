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
use quorate_store::{self as store, HashKv, RequestError, Store};
use tonic::Status;

use super::comparison::{self, Committed, HashReport, SkipReason, Verdict};

/// Maximum number of attempts per comparison. It restarts if it races with a compaction.
const MAX_ATTEMPTS: usize = 3;
/// Backoff while waiting for enough responses to form a majority.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_millis(500));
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
pub struct CorruptionChecker {
    pub raft: consensus::Handle,
    pub store: Store,
}

/// Result of one round of hash requests.
pub struct Comparison {
    pub local: HashKv,
    /// Reports from the members that could be compared, including this one.
    pub reported: Vec<(u64, HashReport)>,
    pub skipped: Vec<(u64, SkipReason)>,
}

impl Comparison {
    pub fn verdict(&self) -> Verdict {
        comparison::compare_hashes(&self.reported, self.reported.len() + self.skipped.len())
    }

    /// Formats all reports for a log line.
    pub fn summary(&self) -> String {
        let each = self.reported.iter().map(|(member, reported)| format!("{member:x}: {reported}"));
        each.collect::<Vec<_>>().join(", ")
    }

    pub fn log_skipped(&self) {
        for (member, reason) in &self.skipped {
            tracing::warn!(
                remote_peer_id = format!("{member:x}"),
                revision = self.local.hash_revision,
                compact_revision = self.local.compact_revision,
                %reason,
                "nothing was compared with a member"
            );
        }
    }

    fn raced_with_compaction(&self) -> bool {
        self.skipped.iter().any(|(_, reason)| !matches!(reason, SkipReason::NoResponse(_)))
    }
}

impl CorruptionChecker {
    pub fn local_id(&self) -> u64 {
        self.raft.identity().member_id
    }

    pub fn peer_ids(&self) -> Vec<u64> {
        let members = self.raft.status().members.into_iter().map(|member| member.id);
        members.filter(|id| *id != self.local_id()).collect()
    }

    /// Compares the whole history at the current revision. With `is_paced`, the first attempt yields to the WAL.
    pub async fn compare_now(&self, is_paced: bool) -> Result<Comparison, Error> {
        let mut attempt = 1;
        loop {
            self.raft.read_barrier().await?;
            let (request, others) = (self.current_request(), self.peer_ids());
            let is_paced = is_paced && attempt == 1;
            let (local, responses) = tokio::join!(
                self.local_hash(request.revision, is_paced),
                self.fetch_hashes(&others, request, is_paced)
            );
            let local = match local {
                Err(Error::Store(store::Error::Rejected(RequestError::Compacted))) if attempt < MAX_ATTEMPTS => {
                    attempt += 1;
                    continue;
                }
                local => local?,
            };
            let comparison = self.compare(local, responses).await?;
            if attempt == MAX_ATTEMPTS || !comparison.raced_with_compaction() {
                return Ok(comparison);
            }
            attempt += 1;
        }
    }

    /// Like [`CorruptionChecker::compare_now`], but retries up to the request timeout while there is no majority and
    /// some members were skipped. Members that start together may respond a little late.
    pub async fn compare_until_majority(&self) -> Result<Comparison, Error> {
        let deadline = Instant::now() + self.raft.request_timeout();
        let mut backoff = RETRY_BACKOFF;
        loop {
            let comparison = self.compare_now(false).await?;
            let is_decided = comparison.verdict() != Verdict::NoMajority || comparison.skipped.is_empty();
            if is_decided || Instant::now() > deadline {
                return Ok(comparison);
            }
            backoff.wait().await;
        }
    }

    /// Compares the hashes that all members have stored at a compaction.
    pub async fn compare_compaction(&self, local: HashKv) -> Result<Comparison, Error> {
        let request = HashKvRequest { revision: local.hash_revision, of_compaction: true, ..self.current_request() };
        let responses = self.fetch_hashes(&self.peer_ids(), request, false).await;
        self.compare(local, responses).await
    }

    /// Returns whether any of these members responds to a hash request for the current revision.
    pub async fn any_responds(&self, members: &[u64]) -> bool {
        self.fetch_hashes(members, self.current_request(), false).await.iter().any(|(_, response)| response.is_ok())
    }

    /// Builds a hash request for the current revision. The revision is read before the applied index, so that the index
    /// covers the entry that created the revision.
    fn current_request(&self) -> HashKvRequest {
        let revision = self.store.revision();
        HashKvRequest { revision, applied: self.store.applied().index, of_compaction: false }
    }

    async fn local_hash(&self, revision: i64, is_paced: bool) -> Result<HashKv, Error> {
        let store = self.store.clone();
        Ok(background::run("hash", move || store.paced_hash_kv(revision, is_paced)).await??)
    }

    async fn fetch_hashes(
        &self,
        members: &[u64],
        request: HashKvRequest,
        is_paced: bool,
    ) -> Vec<(u64, Result<HashKvResponse, Status>)> {
        join_all(members.iter().map(async |member| (*member, self.raft.peer_hash_kv(*member, request, is_paced).await)))
            .await
    }

    /// Compares the peers' HashKV responses with the local hash. A peer whose revision exceeds the cluster's committed
    /// revision counts as corrupt. To avoid false alarms, the committed revision is read only after all peers have
    /// responded.
    async fn compare(
        &self,
        local: HashKv,
        responses: Vec<(u64, Result<HashKvResponse, Status>)>,
    ) -> Result<Comparison, Error> {
        self.raft.read_barrier().await?;
        let committed = Committed { revision: self.store.revision(), compact_revision: self.store.compact_revision() };
        let mut reported = vec![(self.local_id(), HashReport::Hash(local.hash))];
        let mut skipped = Vec::new();
        for (member, response) in responses {
            let read = response.map_err(|status| SkipReason::NoResponse(status.message().to_owned()));
            match read.and_then(|response| comparison::classify(&local, &response, committed)) {
                Ok(report) => reported.push((member, report)),
                Err(reason) => skipped.push((member, reason)),
            }
        }
        Ok(Comparison { local, reported, skipped })
    }

    /// Raises a CORRUPT alarm for each mismatch. Returns false if an alarm couldn't be raised.
    pub async fn raise_alarms(&self, comparison: &Comparison) -> bool {
        let blamed = match comparison.verdict() {
            Verdict::Consistent => return true,
            Verdict::Mismatch(members) => members,
            Verdict::NoMajority => vec![ANY_MEMBER],
        };
        let mut all = true;
        for member_id in blamed {
            tracing::error!(
                corrupted_member_id = format!("{member_id:x}"),
                revision = comparison.local.hash_revision,
                compact_revision = comparison.local.compact_revision,
                members = comparison.summary(),
                "found hash mismatch"
            );
            let alarm = pb::AlarmMember { member_id, alarm: pb::AlarmType::Corrupt as i32 };
            if !self.store.alarms().contains(&alarm) {
                all &= self.propose_alarm(alarm).await;
            }
        }
        all
    }

    async fn propose_alarm(&self, alarm: pb::AlarmMember) -> bool {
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
        let local = HashKv { hash: 1, compact_revision: -1, hash_revision: 5, revision: 5 };
        let skipped = vec![(0xab, SkipReason::NoResponse("it is stopped".to_owned()))];
        let comparison = Comparison { local, reported: Vec::new(), skipped };
        let logged = capture::lines(|| comparison.log_skipped()).concat();
        // This message has been documented since the first release, so users search for it.
        assert!(logged.contains("nothing was compared with a member"), "{logged}");
    }
}
