//! HashKV on the peer port: the RPC for corruption checks, and `/members/hashkv` for tools and mixed clusters.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use quorate_consensus::{CLUSTER_ID_HEADER, Handle};
use quorate_machine::background;
use quorate_proto::peer;
use quorate_store::{self as store, HashKv, RequestError, Store};
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use super::members::with_cluster_id;
use crate::client::Member;
use crate::{admin, status};

const MAX_REQUEST_BYTES: usize = 4 << 10;

/// Computes the hash on a background thread, because it is slow.
async fn compute_hash(store: &Store, revision: i64, is_paced: bool) -> Result<Result<HashKv, store::Error>, Status> {
    let store = store.clone();
    let hashed = background::run("hash", move || store.paced_hash_kv(revision, is_paced)).await;
    hashed.map_err(|error| Status::internal(error.to_string()))
}

pub async fn hash_kv(
    raft: &Handle,
    store: &Store,
    request: peer::HashKvRequest,
    is_paced: bool,
) -> Result<peer::HashKvResponse, Status> {
    let peer::HashKvRequest { revision, applied, of_compaction } = request;
    if raft.wait_applied(applied).await.is_err() {
        return Err(Status::unavailable(format!("entry {applied} is not applied here yet")));
    }
    let found = if of_compaction {
        store.compaction_hashes().into_iter().find(|stored| stored.hash_revision == revision)
    } else {
        match compute_hash(store, revision, is_paced).await? {
            Ok(hash) => Some(hash),
            Err(store::Error::Rejected(RequestError::Compacted | RequestError::FutureRevision)) => None,
            Err(error) => return Err(status::store(error)),
        }
    };
    Ok(match found {
        // Report the current revision, even for a hash that was recorded at an earlier compaction.
        Some(HashKv { hash, compact_revision, .. }) => {
            peer::HashKvResponse { hash: Some(hash), compact_revision, revision: store.revision() }
        }
        None => {
            peer::HashKvResponse { hash: None, compact_revision: store.compact_revision(), revision: store.revision() }
        }
    })
}

pub fn routes(member: Member) -> Router {
    Router::new().route("/members/hashkv", any(handle)).with_state(member)
}

/// Request body: etcd's JSON for `HashKVRequest`.
#[derive(Deserialize)]
struct HashRequest {
    #[serde(default)]
    revision: i64,
}

/// Response body: etcd's JSON for `HashKVResponse` on this port. 64-bit integers are numbers here, not strings.
#[derive(Serialize)]
struct HashResponse {
    header: Header,
    hash: u32,
    compact_revision: i64,
    hash_revision: i64,
}

#[derive(Serialize)]
struct Header {
    revision: i64,
}

async fn handle(method: Method, State(member): State<Member>, headers: HeaderMap, body: Body) -> Response {
    if let Some(refusal) = admin::require_get(&method) {
        return refusal;
    }
    let cluster_id = format!("{:x}", member.raft().identity().cluster_id);
    if headers.get(CLUSTER_ID_HEADER).is_some_and(|value| value.as_bytes() != cluster_id.as_bytes()) {
        return admin::plain_error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
    }
    let Ok(body) = to_bytes(body, MAX_REQUEST_BYTES).await else {
        return admin::plain_error(StatusCode::BAD_REQUEST, "error reading body");
    };
    let Ok(HashRequest { revision }) = serde_json::from_slice(&body) else {
        return admin::plain_error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    let hashed = if member.raft().capabilities().corruption_checks {
        // etcd waits only for seconds.
        compute_hash(member.store(), revision, false).await
    } else {
        hash_for_etcd(&member, revision).await
    };
    let response = match hashed {
        Ok(Ok(HashKv { hash, compact_revision, hash_revision, revision })) => {
            let json = HashResponse { header: Header { revision }, hash, compact_revision, hash_revision };
            axum::Json(json).into_response()
        }
        Ok(Err(error)) => admin::plain_error(StatusCode::BAD_REQUEST, error_message(&status::store(error))),
        Err(refusal) if refusal.code() == Code::Unavailable => {
            admin::plain_error(StatusCode::SERVICE_UNAVAILABLE, refusal.message())
        }
        Err(failure) => admin::plain_error(StatusCode::INTERNAL_SERVER_ERROR, failure.message()),
    };
    with_cluster_id(response, &member)
}

/// Returns the hash for etcd's corruption checks, or declines with `Unavailable`. They skip a member that declines,
/// whereas a different hash stops the cluster's writes or a member's start.
async fn hash_for_etcd(member: &Member, revision: i64) -> Result<Result<HashKv, store::Error>, Status> {
    let own_id = member.raft().identity().member_id;
    // A learner that is still catching up isn't in its own member list.
    if !member.raft().status().members.iter().any(|member| member.id == own_id && !member.is_learner) {
        return Err(Status::unavailable("a Quorate learner takes no part in corruption checks"));
    }
    let store = member.store().clone();
    let hashed = background::run("hash", move || {
        let hash =
            match store.compaction_hashes().into_iter().find(|hash| revision > 0 && hash.hash_revision == revision) {
                Some(cached) => HashKv { revision: store.revision(), ..cached },
                None => store.hash_kv(revision)?,
            };
        Ok(quorate_jobs::is_comparable_with_etcd(&store, &hash)?.then_some(hash))
    });
    let hashed = hashed.await.map_err(|error| Status::internal(error.to_string()))?;
    hashed.transpose().ok_or_else(|| Status::unavailable("the hash of a revision without live keys is not comparable"))
}

/// Returns the error message without the `etcdserver: ` prefix, which etcd also omits on this port.
fn error_message(status: &Status) -> &str {
    status.message().strip_prefix("etcdserver: ").unwrap_or(status.message())
}
