//! Lease keepalive and TTL requests that followers forward to the leader.

use futures::future::try_join_all;
use quorate_jobs::Lessor;
use quorate_proto::peer;
use tonic::Status;

use crate::status;

pub async fn keep_alive(
    lessor: &Lessor,
    request: peer::LeaseKeepAliveRequest,
) -> Result<peer::LeaseKeepAliveResponse, Status> {
    let renewals = request.ids.into_iter().map(|id| lessor.renew(id));
    let ttls = try_join_all(renewals).await.map_err(status::raft)?;
    Ok(peer::LeaseKeepAliveResponse { ttls: ttls.into_iter().map(|ttl| ttl.unwrap_or(0)).collect() })
}

pub async fn time_to_live(
    lessor: &Lessor,
    request: peer::LeaseTimeToLiveRequest,
) -> Result<peer::LeaseTimeToLiveResponse, Status> {
    let lookups = request.ids.into_iter().map(|id| lessor.remaining_s(id));
    let remaining = try_join_all(lookups).await.map_err(status::raft)?;
    Ok(peer::LeaseTimeToLiveResponse { remaining_ttls: remaining.into_iter().map(|ttl| ttl.unwrap_or(-1)).collect() })
}
