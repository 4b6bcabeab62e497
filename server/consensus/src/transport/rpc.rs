//! Unary RPCs. The frequent ones use a framed connection if one is open, and gRPC otherwise.

use std::time::Duration;

use quorate_machine::mark;
use quorate_proto::peer;
use quorate_proto::peer::peer_client::PeerClient;
use quorate_proto::peer::request_frame::Request;
use quorate_proto::peer::response_frame::Response;
use tonic::Status;
use tonic::transport::Channel;

use super::{Traffic, Transport};
use crate::error::Error;
use crate::headers::PACED_HEADER;
use crate::membership::change::Change;

/// Generous, because hashing a large MVCC history is slow. If the peer is down, the connection fails sooner.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);

/// Lease request that only the leader can serve.
#[derive(Debug, Clone, Copy)]
pub enum LeaseOp {
    /// Renews the lease. Returns the granted TTL in seconds, or 0 if the lease doesn't exist.
    Renew(i64),
    /// Returns the remaining TTL in whole seconds, or -1 if the lease doesn't exist.
    TimeToLive(i64),
}

impl Transport {
    /// Sends a heartbeat. Uses `peer_urls` until the member appears in the membership.
    pub(crate) async fn append_once(
        &self,
        target: u64,
        peer_urls: &[String],
        append: peer::AppendRequest,
    ) -> Result<peer::AppendResponse, Status> {
        // A failed call is repeated over gRPC, which reports the reason.
        if let Some(caller) = self.caller(target, Traffic::Heartbeat)
            && let Some(Response::AppendOnce(response)) = caller.call(Request::AppendOnce(append.clone())).await
        {
            return Ok(response);
        }
        let mut client = self.grpc_client(target, peer_urls, Traffic::Heartbeat)?;
        // The gRPC futures are boxed, because they are large and rarely needed.
        let response = Box::pin(client.append_once(self.request(target, append))).await?;
        self.upgrade(target, Traffic::Heartbeat);
        Ok(response.into_inner())
    }

    /// Requests a read index. `vote` is this member's vote at a time after the reads have arrived.
    pub(crate) async fn read_index(&self, leader: u64, vote: peer::Vote) -> Result<u64, Status> {
        if let Some(caller) = self.caller(leader, Traffic::Forward) {
            return match caller.call(Request::ReadIndex(vote)).await {
                Some(Response::ReadIndex(response)) => Ok(response.index),
                _ => Err(call_failed()),
            };
        }
        let mut client = self.leader_client(leader)?;
        let response = Box::pin(client.read_index(self.request(leader, peer::ReadIndexRequest {}))).await?;
        self.upgrade(leader, Traffic::Forward);
        Ok(response.into_inner().index)
    }

    /// Forwards proposals, at most once. After an error, their outcome may be unknown.
    pub(crate) async fn propose(
        &self,
        leader: u64,
        proposals: peer::ProposeRequest,
    ) -> Result<peer::ProposeResponse, Status> {
        if let Some(caller) = self.caller(leader, Traffic::Forward) {
            return match caller.call(Request::Propose(proposals)).await {
                Some(Response::Propose(response)) => Ok(response),
                _ => Err(call_failed()),
            };
        }
        let Ok(mut client) = self.leader_client(leader) else {
            // The leader was removed, or its address isn't known yet, as is normal while a new member receives its
            // first snapshot.
            let outcomes = vec![peer::ProposeOutcome::NotLeader.into(); proposals.requests.len()];
            return Ok(peer::ProposeResponse { outcomes });
        };
        let response = Box::pin(client.propose(self.request(leader, proposals))).await?;
        self.upgrade(leader, Traffic::Forward);
        Ok(response.into_inner())
    }

    pub(crate) async fn forward_lease(&self, leader: u64, op: LeaseOp) -> Result<i64, Status> {
        let mut client = self.leader_client(leader)?;
        let ttls = match op {
            LeaseOp::Renew(id) => {
                let request = self.request(leader, peer::LeaseKeepAliveRequest { ids: vec![id] });
                client.lease_keep_alive(request).await?.into_inner().ttls
            }
            LeaseOp::TimeToLive(id) => {
                let request = self.request(leader, peer::LeaseTimeToLiveRequest { ids: vec![id] });
                client.lease_time_to_live(request).await?.into_inner().remaining_ttls
            }
        };
        ttls.first().copied().ok_or_else(|| Status::internal("the leader's response contains no TTL for the lease"))
    }

    pub(crate) async fn change_members(&self, leader: u64, change: Change) -> Result<(), Error> {
        let mut client = self.leader_client(leader).map_err(|_| Error::NotLeader)?;
        client.change_member(self.change_request(leader, change)).await.map(drop).map_err(Error::from_forwarded_change)
    }

    pub(crate) async fn hash_kv(
        &self,
        target: u64,
        request: peer::HashKvRequest,
        is_paced: bool,
    ) -> Result<peer::HashKvResponse, Status> {
        let mut client = self.grpc_client(target, &[], Traffic::Forward)?;
        let mut request = self.request(target, request);
        if is_paced {
            request.metadata_mut().insert(PACED_HEADER, tonic::metadata::MetadataValue::from_static("true"));
        }
        let response = tokio::time::timeout(HASH_TIMEOUT, client.hash_kv(request)).await;
        response.map_err(|_| Status::deadline_exceeded("the hash request timed out"))?.map(tonic::Response::into_inner)
    }

    fn leader_client(&self, leader: u64) -> Result<PeerClient<Channel>, Status> {
        let Some(channel) = self.reverse_channel(leader) else {
            return self.grpc_client(leader, &[], Traffic::Forward);
        };
        mark!("raft: request is forwarded over reverse connection");
        Ok(PeerClient::new(channel))
    }

    fn grpc_client(&self, target: u64, peer_urls: &[String], traffic: Traffic) -> Result<PeerClient<Channel>, Status> {
        self.client_at(target, peer_urls, traffic).map_err(|error| Status::unavailable(error.to_string()))
    }
}

fn call_failed() -> Status {
    Status::unavailable("the call failed on a framed connection")
}
