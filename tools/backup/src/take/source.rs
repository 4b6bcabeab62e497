//! Chooses a member, downloads its snapshot, and compares the snapshot's hash with the member's.

use std::cmp::Reverse;
use std::path::Path;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use quorate_backoff::Backoff;
use quorate_format::bbolt::Reader;
use quorate_format::etcd_error::EtcdError;
use quorate_format::short_error_chain;
use quorate_proto::etcdserverpb::{AuthStatusRequest, HashKvRequest, ResponseHeader, StatusRequest, StatusResponse};
use quorate_rpc::Connection;

use super::{BackupSpec, Error, LiveCluster, remove_spool_file};
use crate::contents;
use crate::etcd::{self, ClusterAccess, Session};
use crate::manifest::KvHash;
use crate::report::Reason;
use crate::restore::{self, AuthState, snapshot};

/// Maximum number of attempts with each member. A member can stop, or compact the revision that it has just sent.
const ATTEMPTS_MAX: usize = 3;
const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to retry while no member is reachable or there is no leader. A NetworkPolicy may admit a new pod only after
/// a short delay, and an election also completes within this time.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
const STARTUP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(1));
/// Timeout for `HashKV`, which scans all keys.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum lag in Raft entries. A member that lags more would serve a stale snapshot.
const LAG_MAX: u64 = 10_000;

/// A downloaded snapshot whose KV hash matches the member's.
pub(super) struct Snapshot {
    pub(super) cluster_id: u64,
    pub(super) has_leader: bool,
    pub(super) member_id: u64,
    pub(super) version: String,
    pub(super) raft_term: u64,
    pub(super) taken: Timestamp,
    pub(super) contents: contents::Contents,
    pub(super) hash: KvHash,
    pub(super) rows: u64,
}

/// A member that has returned its status.
struct Candidate {
    endpoint: String,
    session: Session,
    header: ResponseHeader,
    status: StatusResponse,
}

/// Downloads a snapshot to `path`, from the first member that provides one.
pub(super) async fn fetch(spec: &BackupSpec<'_>, path: &Path) -> Result<Snapshot, Error> {
    let mut last_error = Error::Unavailable("no endpoint was given".to_owned());
    let started = Instant::now();
    let mut backoff = STARTUP_BACKOFF;
    let may_wait = || !spec.members.endpoints.is_empty() && started.elapsed() < STARTUP_TIMEOUT;
    for _ in 0..ATTEMPTS_MAX {
        let candidates = loop {
            match candidates(spec).await {
                Err(Error::Unavailable(_) | Error::NoQuorum { .. }) if may_wait() => backoff.wait().await,
                found => break found?,
            }
        };
        for candidate in candidates {
            let endpoint = candidate.endpoint.clone();
            match fetch_from(candidate, path).await {
                Ok(snapshot) => return Ok(snapshot),
                // Don't fail over: another member's snapshot may be fine, but this member's corruption must be
                // reported.
                Err(error @ (Error::HashMismatch { .. } | Error::Spool { .. })) => return Err(error),
                Err(error) if error.reason() == Reason::NoSpace => return Err(error),
                Err(error) => {
                    tracing::warn!(endpoint, error = &error as &dyn std::error::Error, "no snapshot from this member");
                    last_error = error;
                }
            }
        }
    }
    Err(last_error)
}

/// Returns the cluster's ID and newest revision, or `None` if no member could serve a backup.
pub(super) async fn live_cluster(spec: &BackupSpec<'_>) -> Option<LiveCluster> {
    let headers = candidates(spec).await.ok()?.into_iter().map(|member| member.header);
    let newest = headers.max_by_key(|header| header.revision)?;
    Some(LiveCluster { id: newest.cluster_id, revision: newest.revision })
}

/// Returns `None` if no member responds. etcd 3.4 lacks this RPC.
pub(super) async fn live_auth(spec: &BackupSpec<'_>) -> Option<AuthState> {
    let member = candidates(spec).await.ok()?.into_iter().next()?;
    let status = tokio::time::timeout(RPC_TIMEOUT, member.session.call(AuthStatusRequest {})).await.ok()?.ok()?;
    Some(AuthState { is_enabled: status.enabled, revision: status.auth_revision })
}

/// Returns the members to take a snapshot from, the best first.
async fn candidates(spec: &BackupSpec<'_>) -> Result<Vec<Candidate>, Error> {
    let (mut found, mut unreachable) = (Vec::new(), Vec::new());
    let mut refusal = None;
    for endpoint in &spec.members.endpoints {
        match tokio::time::timeout(RPC_TIMEOUT, query_status(spec.members, endpoint)).await {
            Ok(Ok(candidate)) => found.push(candidate),
            Ok(Err(error)) if error.reason() == Reason::ClusterUnavailable => {
                unreachable.push(short_error_chain(&error))
            }
            Ok(Err(error)) => refusal = Some(error),
            Err(_) => unreachable.push(format!("{endpoint} doesn't respond")),
        }
    }
    // The most up-to-date member comes first.
    found.sort_by_key(|member| Reverse((member.header.revision, member.status.raft_applied_index)));
    let Some(first) = found.first() else {
        return Err(refusal.unwrap_or_else(|| Error::Unavailable(unreachable.join("; "))));
    };
    let wanted = spec.cluster_id.unwrap_or(first.header.cluster_id);
    if let Some(other) = found.iter().find(|member| member.header.cluster_id != wanted) {
        return Err(Error::WrongCluster { wanted, found: other.header.cluster_id });
    }
    let newest = first.status.raft_applied_index;
    let is_current = |member: &Candidate| {
        member.status.leader != 0 && member.status.raft_applied_index.saturating_add(LAG_MAX) >= newest
    };
    if found.iter().any(is_current) {
        found.retain(is_current);
        // Prefer followers, to keep load off the leader.
        found.sort_by_key(|member| (member.header.member_id == member.status.leader, member.status.is_learner));
    } else if !spec.allows_no_quorum {
        return Err(Error::NoQuorum { survivor: first.endpoint.clone(), unreachable });
    }
    Ok(found)
}

async fn query_status(members: &ClusterAccess, endpoint: &str) -> Result<Candidate, Error> {
    let session = members.session(endpoint).await?;
    let endpoint = quorate_format::secret::address(endpoint);
    match session.call(StatusRequest {}).await {
        Ok(status) => Ok(Candidate { endpoint, session, header: status.header.unwrap_or_default(), status }),
        Err(status) => Err(Error::Rpc { endpoint, status: Box::new(status) }),
    }
}

async fn fetch_from(candidate: Candidate, path: &Path) -> Result<Snapshot, Error> {
    let Candidate { endpoint, session, header, status } = candidate;
    remove_spool_file(path);
    snapshot::fetch(&session, status.db_size.max(0).cast_unsigned(), path).await.map_err(|error| match error {
        restore::Error::Dir { path, source } => Error::Spool { path, source },
        error => error.into(),
    })?;
    let taken = Timestamp::now();
    let reader = Reader::open(path).map_err(contents::Error::from)?;
    let contents = contents::of(&reader).map_err(contents::Error::from)?;
    tracing::info!(endpoint, revision = contents.revision, "comparing the snapshot's hash with the member's");
    let hash = match comparable_hash(&endpoint, &session, contents).await {
        // The token may have expired during the download.
        Err(Error::Hash { status, .. }) if etcd::is_token_stale(&status) => {
            session.log_in().await?;
            comparable_hash(&endpoint, &session, contents).await?
        }
        hash => hash?,
    };
    let (computed, rows) =
        tokio::task::spawn_blocking(move || contents::hash(&reader, hash.revision, hash.compact_revision))
            .await
            .map_err(|_| Error::TaskFailed)??;
    if computed != hash.hash {
        return Err(Error::HashMismatch { endpoint, revision: hash.revision, computed, reported: hash.hash });
    }
    let ResponseHeader { cluster_id, member_id, .. } = header;
    let StatusResponse { version, raft_term, leader, .. } = status;
    Ok(Snapshot { cluster_id, has_leader: leader != 0, member_id, version, raft_term, taken, contents, hash, rows })
}

/// Returns the member's KV hash at the snapshot's revision, for verifying the snapshot.
///
/// If the member was last compacted at exactly that revision, etcd returns a cached hash from before the compaction,
/// which can't match. Such a response has an older compact revision than the snapshot. The request is then repeated
/// with revision 0 (latest), which makes etcd compute a new hash.
async fn comparable_hash(endpoint: &str, session: &Session, contents: contents::Contents) -> Result<KvHash, Error> {
    let contents::Contents { revision, compact_revision } = contents;
    let hash = member_hash(endpoint, session, revision).await?;
    if hash.compact_revision >= compact_revision {
        return Ok(hash);
    }
    let hash = member_hash(endpoint, session, 0).await?;
    match hash.revision == revision && hash.compact_revision >= compact_revision {
        true => Ok(hash),
        false => Err(Error::HashUnavailable { endpoint: endpoint.to_owned(), revision }),
    }
}

/// Requests the hash at `revision`, or at the member's newest revision if it is 0.
async fn member_hash(endpoint: &str, session: &Session, revision: i64) -> Result<KvHash, Error> {
    let connection = Connection { timeout: Some(HASH_TIMEOUT), ..session.connection() };
    match connection.call(HashKvRequest { revision }).await {
        Ok(response) => {
            // Normalize "never compacted" to -1. etcd reports 0 if the store has only its first revision.
            let compact_revision = if response.compact_revision > 0 { response.compact_revision } else { -1 };
            let newest = response.header.map_or(0, |header| header.revision);
            let revision = match (revision, response.hash_revision) {
                // etcd 3.4 doesn't return the revision.
                (0, 0) => newest,
                (0, reported) => reported,
                (requested, _) => requested,
            };
            Ok(KvHash { hash: response.hash, revision, compact_revision })
        }
        Err(status) if EtcdError::of(status.message()) == Some(EtcdError::Compacted) => {
            Err(Error::Compacted { endpoint: endpoint.to_owned(), revision })
        }
        Err(status) => Err(Error::Hash { endpoint: endpoint.to_owned(), status: Box::new(status) }),
    }
}
