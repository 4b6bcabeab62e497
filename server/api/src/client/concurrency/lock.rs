//! The Lock service.

use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::served::v3lockpb as pb;
use quorate_proto::served::v3lockpb::lock_server::Lock;
use tonic::{Request, Response, Status};

use super::contender::{Params, contend};
use super::local_client::{CoreServices, LocalClient};
use crate::client::hook::Effect;
use crate::status;

pub struct Service {
    services: Arc<CoreServices>,
}

impl Service {
    pub fn new(services: Arc<CoreServices>) -> Self {
        Self { services }
    }
}

#[tonic::async_trait]
impl Lock for Service {
    async fn lock(&self, request: Request<pb::LockRequest>) -> Result<Response<pb::LockResponse>, Status> {
        let (client, pb::LockRequest { name, lease }) = LocalClient::from_request(&self.services, request);
        let entry = Params { name, lease, value: Bytes::new(), lost_error: status::session_expired };
        let won = contend(client, entry).await.map_err(status::erase_code)?;
        Ok(won.effect.attach(pb::LockResponse { header: won.acquired_header, key: won.key }))
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> Result<Response<pb::UnlockResponse>, Status> {
        let (client, pb::UnlockRequest { key }) = LocalClient::from_request(&self.services, request);
        let deleted = client.delete(key).await.map_err(status::erase_code)?;
        Ok(Effect::Deleted(deleted.deleted).attach(pb::UnlockResponse { header: deleted.header }))
    }
}
