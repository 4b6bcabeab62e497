//! Handler for `/members` on the peer port, from which a starting member learns the membership.

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderName, HeaderValue};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use quorate_consensus::CLUSTER_ID_HEADER;
use serde::Serialize;

use crate::client::{Member, members};

/// Member in etcd's JSON format for this port. Ids are numbers, not strings.
#[derive(Serialize)]
struct MemberJson {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(rename = "clientURLs", skip_serializing_if = "Vec::is_empty")]
    client_urls: Vec<String>,
}

pub fn routes(member: Member) -> Router {
    Router::new().route("/members", get(list)).with_state(member)
}

async fn list(State(member): State<Member>) -> Response {
    let listed: Vec<MemberJson> = members(&member)
        .into_iter()
        .map(|member| MemberJson {
            id: member.id,
            peer_urls: member.peer_ur_ls,
            is_learner: member.is_learner,
            name: member.name,
            client_urls: member.client_ur_ls,
        })
        .collect();
    with_cluster_id(axum::Json(listed).into_response(), &member)
}

/// Adds the header with the cluster id, which etcd's members send on this port.
pub fn with_cluster_id(mut response: Response, member: &Member) -> Response {
    let cluster_id = format!("{:x}", member.raft().identity().cluster_id);
    if let Ok(value) = HeaderValue::from_str(&cluster_id) {
        response.headers_mut().insert(HeaderName::from_static(CLUSTER_ID_HEADER), value);
    }
    response
}
