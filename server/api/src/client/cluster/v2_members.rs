//! `/v2/members`: etcd v2's HTTP membership API, for scripts that still use it.
//!
//! Paths, bodies and status codes are those of etcd 3.4.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, put};
use axum::{Json, Router};
use quorate_activity::{Call, Kind};
use quorate_consensus::{CLUSTER_ID_HEADER, Change};
use quorate_proto::peer::RefusalReason;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::apply::Rules;
use quorate_store::auth::Caller;
use serde::{Deserialize, Serialize};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::members;
use crate::client::auth::Credentials;
use crate::client::hook::PendingCall;
use crate::client::member::Member;
use crate::{admin, gateway};

#[derive(Serialize)]
struct MemberJson {
    /// Member ID in hex.
    id: String,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    client_urls: Vec<String>,
}

impl From<pb::Member> for MemberJson {
    fn from(member: pb::Member) -> Self {
        Self {
            id: format!("{:x}", member.id),
            name: member.name,
            peer_urls: member.peer_ur_ls,
            client_urls: member.client_ur_ls,
        }
    }
}

#[derive(Serialize)]
struct MemberList {
    members: Vec<MemberJson>,
}

#[derive(Deserialize)]
struct NewMember {
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
}

#[derive(Serialize)]
struct ErrorBody {
    message: String,
}

pub fn routes(member: Member) -> Router {
    Router::new()
        .route("/v2/members", get(list).post(add))
        .route("/v2/members/", get(list).post(add))
        .route("/v2/members/{id}", put(update).delete(remove).get(get_leader))
        .route("/v2/machines", get(machines))
        .layer(axum::middleware::from_fn_with_state(member.clone(), authorize))
        .layer(axum::middleware::from_fn_with_state(member.clone(), record))
        .route("/v2/keys", any(refuse_keys))
        .route("/v2/keys/", any(refuse_keys))
        .route("/v2/keys/{*key}", any(refuse_keys))
        .with_state(member)
}

/// Clients of etcd 3.5 find this member in the member list. After a 404, they wouldn't try another.
async fn refuse_keys(State(member): State<Member>, request: Parts) -> Response {
    if !matches!(member.rules(), Rules::Etcd { minor: 5, .. }) {
        return admin::not_found().await;
    }
    let status = Status::unavailable("this member runs Quorate, which doesn't serve v2 keys");
    gateway::divert_patroni(&request, &status)
        .unwrap_or_else(|| error_response(&member, StatusCode::SERVICE_UNAVAILABLE, status.message()))
}

fn credentials(request: &axum::extract::Request) -> Credentials {
    Credentials::from_parts(&MetadataMap::from_headers(request.headers().clone()), request.extensions())
}

/// Passes the request through the hook, under the name of the equivalent RPC.
async fn record(State(member): State<Member>, request: axum::extract::Request, next: Next) -> Response {
    let (path, kind) = match *request.method() {
        Method::POST => ("/etcdserverpb.Cluster/MemberAdd", Kind::Admin),
        Method::PUT => ("/etcdserverpb.Cluster/MemberUpdate", Kind::Admin),
        Method::DELETE => ("/etcdserverpb.Cluster/MemberRemove", Kind::Admin),
        _ => ("/etcdserverpb.Cluster/MemberList", Kind::Status),
    };
    let call = Call { path, kind, subject: request.uri().path().to_owned(), ..Call::default() };
    let mut call = PendingCall::start(&member, credentials(&request), call.into());
    if let Err(status) = call.admit().await {
        return error_response(&member, StatusCode::SERVICE_UNAVAILABLE, status.message());
    }
    let response = next.run(request).await;
    let result = match response.status() {
        code if code.is_success() => Ok(()),
        code @ StatusCode::UNAUTHORIZED => Err(Status::permission_denied(code.to_string())),
        code => Err(Status::unknown(code.to_string())),
    };
    call.observe(result.as_ref());
    match call.finish().await {
        Ok(()) => response,
        Err(status) => error_response(&member, StatusCode::SERVICE_UNAVAILABLE, status.message()),
    }
}

/// Checks the caller's permission. As over gRPC, all users may list the members, but only administrators may change
/// them.
async fn authorize(State(member): State<Member>, request: axum::extract::Request, next: Next) -> Response {
    let credentials = credentials(&request);
    let authorize = if request.method() == Method::GET { Caller::check_authenticated } else { Caller::check_admin };
    match member.authorize(&credentials, authorize).await.and_then(|permit| permit.confirm(&member)) {
        Ok(()) => next.run(request).await,
        Err(_) => error_response(&member, StatusCode::UNAUTHORIZED, "Insufficient credentials"),
    }
}

async fn list(State(member): State<Member>) -> Response {
    let members = members::list(&member).into_iter().map(MemberJson::from).collect();
    respond(&member, StatusCode::OK, Json(MemberList { members }))
}

/// Returns the leader. This API can't return any other single member.
async fn get_leader(State(member): State<Member>, Path(name): Path<String>) -> Response {
    if name != "leader" {
        return error_response(&member, StatusCode::NOT_FOUND, "Not found");
    }
    let leader = member.raft().leader();
    match members::list(&member).into_iter().find(|member| member.id == leader) {
        Some(leader) => respond(&member, StatusCode::OK, Json(MemberJson::from(leader))),
        None => error_response(&member, StatusCode::SERVICE_UNAVAILABLE, "During election"),
    }
}

async fn add(State(member): State<Member>, headers: HeaderMap, body: Bytes) -> Response {
    let request = match parse_body(&headers, &body) {
        Ok(request) => request,
        Err((code, message)) => return error_response(&member, code, &message),
    };
    match members::add(&member, &request.peer_urls, false).await {
        Ok((added, _)) => respond(&member, StatusCode::CREATED, Json(MemberJson::from(added))),
        Err(error) => change_error(&member, "", error),
    }
}

async fn update(State(member): State<Member>, Path(id): Path<String>, headers: HeaderMap, body: Bytes) -> Response {
    let Ok(number) = u64::from_str_radix(&id, 16) else { return member_not_found(&member, &id) };
    let request = match parse_body(&headers, &body) {
        Ok(request) => request,
        Err((code, message)) => return error_response(&member, code, &message),
    };
    match members::update(&member, number, &request.peer_urls).await {
        Ok(_) => respond(&member, StatusCode::NO_CONTENT, ()),
        Err(error) => change_error(&member, &id, error),
    }
}

async fn remove(State(member): State<Member>, Path(id): Path<String>) -> Response {
    let Ok(number) = u64::from_str_radix(&id, 16) else { return member_not_found(&member, &id) };
    match members::change(&member, Change::Remove(number)).await {
        Ok(_) => respond(&member, StatusCode::NO_CONTENT, ()),
        Err(error) => change_error(&member, &id, error),
    }
}

/// Returns the client URLs of all members.
async fn machines(State(member): State<Member>) -> Response {
    let urls: Vec<String> = members::list(&member).into_iter().flat_map(|member| member.client_ur_ls).collect();
    respond(&member, StatusCode::OK, urls.join(", "))
}

fn parse_body(headers: &HeaderMap, body: &[u8]) -> Result<NewMember, (StatusCode, String)> {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    // A parameter such as `charset=utf-8` may follow.
    if content_type.split(';').next().map(str::trim) != Some("application/json") {
        let message = format!("Bad Content-Type {content_type}, accept application/json");
        return Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
    }
    serde_json::from_slice(body).map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))
}

fn change_error(member: &Member, id: &str, error: members::Error) -> Response {
    let reason = if let members::Error::Raft(error) = &error { error.reason() } else { None };
    let status = Status::from(error);
    let (code, message) = match (reason, status.code()) {
        (Some(RefusalReason::IdExists), _) => (StatusCode::CONFLICT, "membership: ID exists"),
        (Some(RefusalReason::PeerUrlExists), _) => (StatusCode::CONFLICT, "membership: peerURL exists"),
        (_, Code::InvalidArgument) => (StatusCode::BAD_REQUEST, status.message()),
        (_, Code::NotFound) => return member_not_found(member, id),
        _ => {
            tracing::warn!(%status, "membership change through /v2/members failed");
            (StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error")
        }
    };
    error_response(member, code, message)
}

fn member_not_found(member: &Member, id: &str) -> Response {
    let was_removed = u64::from_str_radix(id, 16).is_ok_and(|id| member.store().is_removed_member(id));
    match was_removed {
        true => error_response(member, StatusCode::GONE, &format!("Member permanently removed: {id}")),
        false => error_response(member, StatusCode::NOT_FOUND, &format!("No such member: {id}")),
    }
}

fn error_response(member: &Member, code: StatusCode, message: &str) -> Response {
    respond(member, code, Json(ErrorBody { message: message.to_owned() }))
}

fn respond(member: &Member, code: StatusCode, body: impl IntoResponse) -> Response {
    let cluster_id = format!("{:x}", member.raft().identity().cluster_id);
    ([(HeaderName::from_static(CLUSTER_ID_HEADER), cluster_id)], (code, body)).into_response()
}
