//! The Election service.

use std::sync::Arc;

use quorate_proto::EncodedKeyValue;
use quorate_proto::served::v3electionpb as pb;
use quorate_proto::served::v3electionpb::election_server::Election;
use tonic::{Request, Response, Status};

use super::contender::{Lease, Params, contend, first_kv};
use super::local_client::{CoreServices, LocalClient};
use super::observe::{self, LeaderStream};
use super::request;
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
impl Election for Service {
    type ObserveStream = LeaderStream;

    async fn campaign(&self, request: Request<pb::CampaignRequest>) -> Result<Response<pb::CampaignResponse>, Status> {
        let (client, pb::CampaignRequest { name, lease, value }) = LocalClient::from_request(&self.services, request);
        let entry = Params { name: name.clone(), lease, value, lost_error: status::not_elected };
        let won = contend(client, entry).await.map_err(status::erase_code)?;
        let leader = pb::LeaderKey { name, key: won.key, rev: won.revision, lease: won.lease };
        Ok(won.effect.attach(pb::CampaignResponse { header: won.put_header, leader: Some(leader) }))
    }

    async fn proclaim(&self, request: Request<pb::ProclaimRequest>) -> Result<Response<pb::ProclaimResponse>, Status> {
        let (client, pb::ProclaimRequest { leader, value }) = LocalClient::from_request(&self.services, request);
        let leader = leader.ok_or_else(status::leader_not_given)?;
        let lease = Lease::get_or_grant(&client, leader.lease).await.map_err(status::erase_code)?;
        let put = client.txn(request::proclaim(&leader.key, leader.rev, value, lease.id)).await;
        match put {
            Ok(put) if put.succeeded => Ok(Response::new(pb::ProclaimResponse { header: put.header })),
            refused => {
                lease.revoke_if_owned(&client).await;
                Err(refused.map_or_else(status::erase_code, |_| status::not_elected()))
            }
        }
    }

    async fn leader(&self, request: Request<pb::LeaderRequest>) -> Result<Response<pb::LeaderResponse>, Status> {
        let (client, pb::LeaderRequest { name }) = LocalClient::from_request(&self.services, request);
        let found = client.txn(request::leader(&request::prefix(&name))).await.map_err(status::erase_code)?;
        let pair = first_kv(&found, 0)?.ok_or_else(status::no_leader_elected)?;
        Ok(Response::new(pb::LeaderResponse { header: found.header, kv: Some(EncodedKeyValue::from(&pair)) }))
    }

    async fn observe(&self, request: Request<pb::LeaderRequest>) -> Result<Response<LeaderStream>, Status> {
        let (client, pb::LeaderRequest { name }) = LocalClient::from_request(&self.services, request);
        observe::start(client, &name).await.map(Response::new).map_err(status::erase_code)
    }

    async fn resign(&self, request: Request<pb::ResignRequest>) -> Result<Response<pb::ResignResponse>, Status> {
        let (client, pb::ResignRequest { leader }) = LocalClient::from_request(&self.services, request);
        let leader = leader.ok_or_else(status::leader_not_given)?;
        let resigned = client.txn(request::resign(&leader.key, leader.rev)).await.map_err(status::erase_code)?;
        // A missing key has the create revision 0.
        let effect = Effect::Deleted((resigned.succeeded && leader.rev != 0).into());
        Ok(effect.attach(pb::ResignResponse { header: resigned.header }))
    }
}
