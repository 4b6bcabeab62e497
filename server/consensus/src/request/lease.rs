//! Forwards lease requests to the leader, which alone tracks expiry.

use quorate_proto::peer::{LeaseKeepAliveRequest, LeaseTimeToLiveRequest};
use tonic::Status;

use crate::handle::Handle;
use crate::transport::Traffic;

/// Lease request that only the leader can serve.
#[derive(Debug, Clone, Copy)]
pub enum LeaseOp {
    /// Renews the lease. Returns the granted TTL in seconds, or 0 if the lease doesn't exist.
    Renew(i64),
    /// Returns the remaining TTL in whole seconds, or -1 if the lease doesn't exist.
    TimeToLive(i64),
}

impl Handle {
    pub async fn forward_lease(&self, leader: u64, op: LeaseOp) -> Result<i64, Status> {
        if let Some(mixed) = self.mixed() {
            return mixed.forward_lease(leader, op).await;
        }
        let transport = &self.0.transport;
        let client = transport.client(leader, Traffic::Forward);
        let mut client = client.map_err(|error| Status::unavailable(error.to_string()))?;
        let ttls = match op {
            LeaseOp::Renew(id) => {
                let request = transport.request(leader, LeaseKeepAliveRequest { ids: vec![id] });
                client.lease_keep_alive(request).await?.into_inner().ttls
            }
            LeaseOp::TimeToLive(id) => {
                let request = transport.request(leader, LeaseTimeToLiveRequest { ids: vec![id] });
                client.lease_time_to_live(request).await?.into_inner().remaining_ttls
            }
        };
        ttls.first().copied().ok_or_else(|| Status::internal("the leader's response contains no TTL for the lease"))
    }
}
