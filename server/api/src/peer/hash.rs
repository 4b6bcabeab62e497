//! HashKV on the peer port: the RPC for corruption checks, and `/members/hashkv` for tools.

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
use tonic::Status;

use super::members::with_cluster_id;
use crate::client::Member;
use crate::{admin, status};

const MAX_REQUEST_BYTES: usize = 4 << 10;

/// Computes the hash on a background thread, because it is slow.
async fn compute_hash(store: &Store, revision: i64) -> Result<Result<HashKv, store::Error>, Status> {
    let store = store.clone();
    let hashed = background::run("hash", move || store.hash_kv(revision)).await;
    hashed.map_err(|error| Status::internal(error.to_string()))
}

pub async fn hash_kv(
    raft: &Handle,
    store: &Store,
    request: peer::HashKvRequest,
) -> Result<peer::HashKvResponse, Status> {
    let peer::HashKvRequest { revision, applied, of_compaction } = request;
    if !raft.catches_up(applied).await {
        return Err(Status::unavailable(format!("entry {applied} is not applied here yet")));
    }
    let found = if of_compaction {
        store.compaction_hashes().into_iter().find(|stored| stored.hash_revision == revision)
    } else {
        match compute_hash(store, revision).await? {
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
    let response = match compute_hash(member.store(), revision).await {
        Ok(Ok(HashKv { hash, compact_revision, hash_revision, revision })) => {
            let json = HashResponse { header: Header { revision }, hash, compact_revision, hash_revision };
            axum::Json(json).into_response()
        }
        Ok(Err(error)) => admin::plain_error(StatusCode::BAD_REQUEST, error_message(&status::store(error))),
        Err(failure) => admin::plain_error(StatusCode::INTERNAL_SERVER_ERROR, failure.message()),
    };
    with_cluster_id(response, &member)
}

/// Returns the error message without the `etcdserver: ` prefix, which etcd also omits on this port.
fn error_message(status: &Status) -> &str {
    status.message().strip_prefix("etcdserver: ").unwrap_or(status.message())
}
