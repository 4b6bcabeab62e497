//! The requests that followers forward to the leader outside Raft: lease renewals, remaining TTLs and promotions.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::post;
use axum::{Json, Router};
use bytes::Bytes;
use http::{Request, StatusCode};
use prost::Message as _;
use quorate_consensus::{self as consensus, Change, ChangeRefusal, Handle, LeaseOp};
use quorate_format::error_chain;
use quorate_jobs::Lessor;
use quorate_machine::threads::spawn_blocking;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use quorate_proto::membershippb::Attributes;
use quorate_store::Store;
use quorate_takeover::etcd;
use tonic::Status;

use super::local::set_header;
use super::{Error, Transport, client};

const RENEW_PATH: &str = "/leases";
const TIME_TO_LIVE_PATH: &str = "/leases/internal";
const PROMOTE_PATH: &str = "/members/promote";

const LEASE_NOT_FOUND: &str = "lease not found";
/// The refusals of a promotion that etcd recognizes, by their status and message.
const REFUSALS: [(ChangeRefusal, StatusCode, &str); 3] = [
    (ChangeRefusal::NotFound, StatusCode::NOT_FOUND, "membership: ID not found"),
    (ChangeRefusal::NotLearner, StatusCode::PRECONDITION_FAILED, "membership: can only promote a learner member"),
    (
        ChangeRefusal::LearnerNotReady,
        StatusCode::PRECONDITION_FAILED,
        "etcdserver: can only promote a learner member which is in sync with leader",
    ),
];

impl Transport {
    pub async fn forward_lease(&self, leader: u64, op: LeaseOp) -> Result<i64, Status> {
        match (self.request_ttl(leader, op).await, op) {
            // The status isn't enough, because a server without this route responds 404 too.
            (Err(Error::Status { body, .. }), LeaseOp::Renew(_)) if body == LEASE_NOT_FOUND => Ok(0),
            (Err(Error::Status { body, .. }), LeaseOp::TimeToLive(_)) if body == LEASE_NOT_FOUND => Ok(-1),
            (outcome, _) => outcome.map_err(|error| Status::unavailable(error_chain(&error))),
        }
    }

    async fn request_ttl(&self, leader: u64, op: LeaseOp) -> Result<i64, Error> {
        let peer = self.peer(leader)?;
        let _slot = peer.lease_slots.acquire().await;
        match op {
            LeaseOp::Renew(id) => {
                let request = client::post(RENEW_PATH, &pb::LeaseKeepAliveRequest { id })?;
                Ok(pb::LeaseKeepAliveResponse::decode(peer.client.call(request).await?)?.ttl)
            }
            LeaseOp::TimeToLive(id) => {
                let lease_time_to_live_request = Some(pb::LeaseTimeToLiveRequest { id, keys: false });
                let request = client::post(TIME_TO_LIVE_PATH, &LeaseInternalRequest { lease_time_to_live_request })?;
                let response = LeaseInternalResponse::decode(peer.client.call(request).await?)?;
                Ok(response.lease_time_to_live_response.ok_or(Error::Invalid("the response has no TTL"))?.ttl)
            }
        }
    }

    /// Promotes a learner through the leader, which alone knows whether it has caught up. `token` is the client's: an
    /// etcd leader checks the permission again. After `NotLeader`, the request has had no effect.
    pub async fn promote(&self, leader: u64, id: u64, token: Option<&str>) -> Result<(), consensus::Error> {
        let attempt = async {
            let mut request = Request::post(format!("{PROMOTE_PATH}/{id}")).body(Body::empty())?;
            if let Some(token) = token {
                set_header(request.headers_mut(), "authorization", token);
            }
            self.peer(leader)?.client.call(request).await
        };
        attempt.await.map(drop).map_err(promotion_error)
    }
}

fn promotion_error(error: Error) -> consensus::Error {
    match error {
        Error::Status { status, body } => match (REFUSALS.iter().find(|(.., message)| body == *message), status) {
            (Some((refusal, ..)), _) => (*refusal).into(),
            (None, StatusCode::MISDIRECTED_REQUEST | StatusCode::NOT_FOUND) => consensus::Error::NotLeader,
            // etcd hides the cause. It also can't authenticate a client by its certificate here, and 3.5 by any means.
            (None, _) => consensus::Error::Leader(Box::new(Status::unavailable(format!(
                "the leader failed to promote the member ({body}); send the request to the leader's own endpoint"
            )))),
        },
        Error::NoUrl | Error::Connect { .. } | Error::Finalized => consensus::Error::NotLeader,
        Error::Timeout => consensus::Error::Timeout,
        _ => consensus::Error::LeaderFailed,
    }
}

#[derive(Clone)]
struct Leader {
    raft: Handle,
    lessor: Lessor,
    store: Store,
}

type Rejection = (StatusCode, String);

/// The handlers check no permissions. The forwarding member has done that, and a peer can propose anything anyway.
pub fn router(raft: Handle, lessor: Lessor, store: Store) -> Router {
    Router::new()
        .route(RENEW_PATH, post(renew))
        .route(TIME_TO_LIVE_PATH, post(time_to_live))
        .route(&format!("{PROMOTE_PATH}/{{id}}"), post(promote))
        .with_state(Leader { raft, lessor, store })
}

async fn renew(State(leader): State<Leader>, body: Bytes) -> Result<Vec<u8>, Rejection> {
    let pb::LeaseKeepAliveRequest { id } = decode(body)?;
    let ttl = leader.lessor.renew(id).await.map_err(reject)?.ok_or_else(lease_not_found)?;
    Ok(pb::LeaseKeepAliveResponse { header: None, id, ttl }.encode_to_vec())
}

async fn time_to_live(State(Leader { lessor, store, .. }): State<Leader>, body: Bytes) -> Result<Vec<u8>, Rejection> {
    let LeaseInternalRequest { lease_time_to_live_request } = decode(body)?;
    let pb::LeaseTimeToLiveRequest { id, keys } = lease_time_to_live_request.unwrap_or_default();
    let ttl = lessor.remaining_s(id).await.map_err(reject)?.ok_or_else(lease_not_found)?;
    let lease = spawn_blocking(move || if keys { store.lease(id) } else { store.lease_ttl(id) }).await;
    let lease = lease.map_err(|_| reject(consensus::Error::Stopped))?.ok_or_else(lease_not_found)?;
    // etcd fills in the header, and panics if there is none.
    let header = Some(pb::ResponseHeader::default());
    let response = pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl: lease.ttl, keys: lease.keys };
    Ok(LeaseInternalResponse { lease_time_to_live_response: Some(response) }.encode_to_vec())
}

async fn promote(State(leader): State<Leader>, Path(id): Path<u64>) -> Result<Json<Vec<etcd::Member>>, Rejection> {
    if !leader.raft.is_leader() {
        return Err(reject(consensus::Error::NotLeader));
    }
    leader.raft.change_members(Change::Promote(id)).await.map_err(reject)?;
    let mut attributes = BTreeMap::from_iter(leader.store.member_attributes());
    let members = leader.raft.applied_members().into_iter().map(|consensus::Member { id, peer_urls, is_learner }| {
        let Attributes { name, client_urls } = attributes.remove(&id).unwrap_or_default();
        etcd::Member { id, peer_urls, is_learner, name, client_urls }
    });
    Ok(Json(members.collect()))
}

fn decode<M: prost::Message + Default>(body: Bytes) -> Result<M, Rejection> {
    M::decode(body).map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))
}

fn lease_not_found() -> Rejection {
    (StatusCode::NOT_FOUND, LEASE_NOT_FOUND.to_owned())
}

fn reject(error: consensus::Error) -> Rejection {
    let known = REFUSALS.iter().find(|(known, ..)| matches!(&error, consensus::Error::Change(own) if own == known));
    match (known, &error) {
        (Some((_, status, message)), _) => (*status, (*message).to_owned()),
        (None, consensus::Error::NotLeader) => (StatusCode::MISDIRECTED_REQUEST, error.to_string()),
        (None, _) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn promotion_is_retried_only_if_it_had_no_effect() {
        let forwarded = |error: consensus::Error| {
            let (status, body) = reject(error);
            promotion_error(Error::Status { status, body })
        };
        for (refusal, ..) in REFUSALS {
            assert!(matches!(forwarded(refusal.into()), consensus::Error::Change(found) if found == refusal));
        }
        assert!(matches!(forwarded(consensus::Error::NotLeader), consensus::Error::NotLeader));
        assert!(matches!(forwarded(consensus::Error::Timeout), consensus::Error::Leader(_)));
        assert!(matches!(promotion_error(Error::Timeout), consensus::Error::Timeout));
    }
}
