//! Chooses a member, downloads its snapshot, and compares the snapshot's hash with the member's.

use std::cmp::Reverse;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use quorate_backoff::Backoff;
use quorate_format::bbolt::Reader;
use quorate_format::etcd_error::EtcdError;
use quorate_format::short_error_chain;
use quorate_proto::etcdserverpb::{AuthStatusRequest, HashKvRequest, ResponseHeader, StatusRequest, StatusResponse};
use quorate_proto::timeline::Timeline;
use quorate_rpc::Connection;
use tonic::Status;

use super::{BackupSpec, Error, HASH_NOT_COMPARED, LiveCluster};
use crate::contents;
use crate::etcd::{self, ClusterAccess, Session};
use crate::manifest::KvHash;
use crate::report::Reason;
use crate::restore::{self, AuthState, snapshot, space};
use crate::timeline::record;

/// Maximum number of attempts with each member. A member can stop while it sends its snapshot.
const ATTEMPTS_MAX: usize = 3;
const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to retry while no member is reachable or there is no leader. A NetworkPolicy may admit a new pod only after
/// a short delay, and an election also completes within this time.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
const STARTUP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(1));
/// Timeout for `HashKV` on an empty database.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum lag in Raft entries. A member that lags more would serve a stale snapshot.
const LAG_MAX: u64 = 10_000;

/// A downloaded snapshot with a valid checksum.
pub(super) struct Snapshot {
    /// The database, in a file without a name.
    pub(super) file: File,
    pub(super) cluster_id: u64,
    pub(super) timeline: Option<Timeline>,
    pub(super) has_leader: bool,
    pub(super) member_id: u64,
    pub(super) version: String,
    pub(super) raft_term: u64,
    pub(super) auth_revision: u64,
    pub(super) taken: Timestamp,
    pub(super) contents: contents::Contents,
    pub(super) hash: KvHash,
    /// Whether the member has reported the same hash. It can't after it has compacted the snapshot's revision.
    pub(super) is_hash_compared: bool,
    pub(super) rows: u64,
}

/// A member that has returned its status.
struct Candidate {
    endpoint: String,
    session: Session,
    header: ResponseHeader,
    status: StatusResponse,
    timeline: Option<Timeline>,
}

/// Downloads a snapshot from the first member that provides one.
pub(super) async fn fetch(spec: &BackupSpec<'_>) -> Result<Snapshot, Error> {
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
            match fetch_from(candidate, spec.spool).await {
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
    let Candidate { header, timeline, .. } =
        candidates(spec).await.ok()?.into_iter().max_by_key(|member| member.header.revision)?;
    let nonce = timeline.map_or(0, |timeline| timeline.nonce);
    Some(LiveCluster { id: header.cluster_id, nonce, revision: header.revision })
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
    match session.connection().call_with_headers(StatusRequest {}).await {
        Ok(response) => {
            let (timeline, status) = (quorate_rpc::timeline::from_status(&response), response.into_inner());
            Ok(Candidate { endpoint, session, header: status.header.unwrap_or_default(), status, timeline })
        }
        Err(status) => Err(Error::Rpc { endpoint, status: Box::new(status) }),
    }
}

async fn fetch_from(candidate: Candidate, spool: &Path) -> Result<Snapshot, Error> {
    let Candidate { endpoint, session, header, status, timeline } = candidate;
    let to_error = |error| match error {
        restore::Error::Dir { path, source } => Error::Spool { path, source },
        error => error.into(),
    };
    // Free space in the database may not be part of the snapshot.
    let [database_bytes, in_use_bytes] =
        [status.db_size, status.db_size_in_use].map(|bytes| bytes.max(0).cast_unsigned());
    space::check(spool, in_use_bytes).map_err(to_error)?;
    let file = snapshot::fetch(&session, database_bytes, spool).await.map_err(to_error)?;
    let taken = Timestamp::now();
    let shared = file.try_clone().map_err(|source| Error::Spool { path: spool.to_owned(), source })?;
    let reader = Reader::new(shared).map_err(contents::Error::from)?;
    // The member may have been restarted on another timeline since its status.
    let timeline =
        if timeline.is_some() { record::from_snapshot(&reader) } else { record::from_etcd_snapshot(&reader) };
    let timeline = timeline.map_err(restore::Error::from)?;
    let auth_revision = AuthState::read(&reader)?.revision;
    let contents = contents::of(&reader).map_err(contents::Error::from)?;
    tracing::info!(endpoint, revision = contents.revision, "comparing the snapshot's hash with the member's");
    let timeout = etcd::scan_timeout(HASH_TIMEOUT, database_bytes);
    let reported = match comparable_hash(&session, contents, timeout).await {
        // The token may have expired during the download.
        Err(status) if etcd::is_token_stale(&status) => {
            session.log_in().await?;
            comparable_hash(&session, contents, timeout).await
        }
        hash => hash,
    };
    let reported = reported.map_err(|status| Error::Hash { endpoint: endpoint.clone(), status: Box::new(status) })?;
    let compact_revision = reported.map_or(contents.compact_revision, |reported| reported.compact_revision);
    let (hash, rows) = snapshot_hash(reader, contents.revision, compact_revision, spool).await?;
    match reported {
        Some(KvHash { hash: reported, revision, .. }) if reported != hash.hash => {
            return Err(Error::HashMismatch { endpoint, revision, computed: hash.hash, reported });
        }
        Some(_) => {}
        // Another download would fare no better if it takes longer than the cluster keeps its history.
        None => tracing::warn!(endpoint, revision = contents.revision, "{HASH_NOT_COMPARED}"),
    }
    let ResponseHeader { cluster_id, member_id, .. } = header;
    let StatusResponse { version, raft_term, leader, .. } = status;
    let (has_leader, is_hash_compared) = (leader != 0, reported.is_some());
    Ok(Snapshot {
        file,
        cluster_id,
        timeline,
        has_leader,
        member_id,
        version,
        raft_term,
        auth_revision,
        taken,
        contents,
        hash,
        is_hash_compared,
        rows,
    })
}

/// Returns the snapshot's KV hash and its number of rows.
async fn snapshot_hash(
    reader: Reader,
    revision: i64,
    compact_revision: i64,
    spool: &Path,
) -> Result<(KvHash, u64), Error> {
    let dir = spool.to_owned();
    let hashed = tokio::task::spawn_blocking(move || contents::hash(&reader, revision, compact_revision, &dir));
    match hashed.await.map_err(|_| Error::TaskFailed)? {
        Ok((hash, rows)) => Ok((KvHash { hash, revision, compact_revision }, rows)),
        Err(contents::Error::Spool(source)) => Err(Error::Spool { path: spool.to_owned(), source }),
        Err(error) => Err(error.into()),
    }
}

/// Returns the member's KV hash at the snapshot's revision, or `None` if a compaction has made it unavailable.
///
/// If the member was last compacted at exactly that revision, etcd returns a cached hash from before the compaction,
/// which can't match. Such a response has an older compact revision than the snapshot. The request is then repeated
/// with revision 0 (latest), which makes etcd compute a new hash.
async fn comparable_hash(
    session: &Session,
    contents: contents::Contents,
    timeout: Duration,
) -> Result<Option<KvHash>, Status> {
    let is_comparable =
        |hash: &KvHash| hash.revision == contents.revision && hash.compact_revision >= contents.compact_revision;
    match member_hash(session, contents.revision, timeout).await? {
        Some(hash) if !is_comparable(&hash) => Ok(member_hash(session, 0, timeout).await?.filter(is_comparable)),
        hash => Ok(hash),
    }
}

/// Requests the hash at `revision`, or at the member's newest revision if it is 0. Returns `None` if that is compacted.
async fn member_hash(session: &Session, revision: i64, timeout: Duration) -> Result<Option<KvHash>, Status> {
    let connection = Connection { timeout: Some(timeout), ..session.connection() };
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
            Ok(Some(KvHash { hash: response.hash, revision, compact_revision }))
        }
        Err(status) if EtcdError::of(status.message()) == Some(EtcdError::Compacted) => Ok(None),
        Err(status) => Err(status),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::http::{HeaderMap, Uri};
    use axum::response::{IntoResponse, Response};
    use object_store::memory::InMemory;
    use parking_lot::Mutex;
    use prost::Message;
    use quorate_format::bbolt::RowWriter;
    use quorate_format::revision::Revision;
    use quorate_proto::etcdserverpb::{HashKvResponse, SnapshotResponse};
    use sha2::{Digest, Sha256};
    use tokio_util::sync::CancellationToken;
    use tonic::service::Routes;
    use tonic::transport::server::{Server, TcpIncoming};

    use super::*;
    use crate::take::{CompletedBackup, take, tests::spec};

    /// Returns a snapshot with two keys at revision 4, compacted at revision 3.
    fn snapshot_bytes() -> Vec<u8> {
        let mut rows = RowWriter::create(std::io::Cursor::new(Vec::new())).unwrap();
        for (main, key) in [(2, b'a'), (3, b'b'), (4, b'a')] {
            rows.put("key", &Revision::new(main, 0).to_bytes(), &[0x0a, 1, key]).unwrap();
        }
        rows.put("meta", b"finishedCompactRev", &Revision::new(3, 0).to_bytes()).unwrap();
        let database = rows.finish().unwrap().0.into_inner();
        [&database[..], &Sha256::digest(&database)[..]].concat()
    }

    fn grpc_response(message: &impl Message) -> Response {
        let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
        let body = [&[0][..], &length, &message.encode_to_vec()].concat();
        ([("content-type", "application/grpc"), ("grpc-status", "0")], body).into_response()
    }

    /// Backs up a mock member of this size. Without `hash`, the member has compacted the snapshot's revision. Also
    /// returns the method and the timeout of each RPC.
    async fn back_up(db_size: i64, hash: Option<HashKvResponse>) -> (Result<CompletedBackup, Error>, Vec<String>) {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let log = calls.clone();
        let respond = move |uri: Uri, headers: HeaderMap| {
            let method = uri.path().rsplit('/').next().unwrap();
            let timeout = headers.get("grpc-timeout").map_or("", |timeout| timeout.to_str().unwrap());
            log.lock().push(format!("{method}{timeout}"));
            let header = Some(ResponseHeader { cluster_id: 7, ..ResponseHeader::default() });
            let db_size_in_use = if db_size == i64::MAX { db_size } else { 0 };
            std::future::ready(match (method, &hash) {
                ("Status", _) => {
                    grpc_response(&StatusResponse { header, leader: 1, db_size, db_size_in_use, ..Default::default() })
                }
                ("Snapshot", _) => {
                    grpc_response(&SnapshotResponse { blob: snapshot_bytes().into(), ..Default::default() })
                }
                (_, Some(hash)) => grpc_response(hash),
                (_, None) => Status::out_of_range("etcdserver: mvcc: required revision has been compacted").into_http(),
            })
        };
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let endpoints = vec![format!("http://{}", incoming.local_addr().unwrap())];
        let routes = Routes::from(axum::Router::new().fallback(respond));
        tokio::spawn(Server::builder().add_routes(routes).serve_with_incoming(incoming));
        let (members, spool) = (ClusterAccess { endpoints, ..ClusterAccess::default() }, tempfile::tempdir().unwrap());
        let result = take(&InMemory::new(), &spec(&members, spool.path()), &CancellationToken::new()).await;
        let calls = calls.lock().clone();
        (result, calls)
    }

    #[tokio::test]
    async fn compaction_during_download_keeps_snapshot_with_its_own_hash() {
        let (backup, calls) = back_up(8 << 30, None).await;
        let CompletedBackup { manifest, warning, .. } = backup.unwrap();
        assert_eq!(calls, ["Status", "Snapshot", "HashKV1419000m"]);
        assert_eq!(warning.as_deref(), Some(HASH_NOT_COMPARED));
        let mut expected = quorate_format::hash_kv::Hasher::new(-1, 4);
        for (main, key) in [(3, b'b'), (4, b'a')] {
            let bytes = Revision::new(main, 0).to_bytes();
            let parsed = quorate_format::revision::RevisionKey::parse(&bytes).unwrap();
            expected.row(parsed, &bytes, &[0x0a, 1, key], |_| true);
        }
        assert_eq!(manifest.hash, KvHash { hash: expected.finish(), revision: 4, compact_revision: 3 });

        let response = |hash, compact_revision| Some(HashKvResponse { hash, compact_revision, ..Default::default() });
        let compared = back_up(0, response(expected.finish(), 3)).await.0.unwrap();
        assert_eq!((compared.manifest.hash, compared.warning), (manifest.hash, None));
        assert_eq!(back_up(0, response(1, 3)).await.0.unwrap_err().reason(), Reason::HashMismatch);
        // The member has only the hash from before the snapshot's compaction.
        let cached = back_up(0, response(1, 2)).await.0.unwrap();
        assert_eq!((cached.manifest.hash, cached.warning), (manifest.hash, warning));
    }

    #[tokio::test]
    async fn small_spool_fails_before_download() {
        let (backup, calls) = back_up(i64::MAX, None).await;
        assert_eq!((backup.unwrap_err().reason(), calls), (Reason::NoSpace, vec!["Status".to_owned()]));
    }
}
