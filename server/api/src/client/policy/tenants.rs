//! The Tenants service.

use std::time::Duration;

use futures::FutureExt;
use quorate_policy::{DEFAULT_USER, Edit, Kind, Rule};
use quorate_proto::tenants::tenants_client::TenantsClient;
use quorate_proto::tenants::tenants_server::Tenants;
use quorate_proto::tenants::{DisconnectRequest, DisconnectResponse, GetRequest, GetResponse, SetRequest, SetResponse};
use quorate_store::Store;
use quorate_store::policy::Update;
use tonic::{Request, Response, Status};

use super::{Service, may_read, update};
use crate::client::auth::Credentials;
use crate::client::insight::peers;
use crate::client::member::Member;
use crate::status;

/// How long a disconnect spares the caller's own connection, which may be a proxy's.
const RESPONSE_TIME: Duration = Duration::from_secs(1);

#[tonic::async_trait]
impl Tenants for Service {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        self.member.raft().read_barrier().await.map_err(status::raft)?;
        let mut rules = self.member.read_store(Store::quota_rules).await?;
        for (user, maxima) in self.member.store().policy().rules(Kind::Limit) {
            rules.push(Rule {
                kind: Kind::Limit.into(),
                subject: user.clone(),
                maxima: maxima.by_name(),
                ..Rule::default()
            });
        }
        let permit = self.member.authorize(&credentials, |caller, auth| {
            if caller.check_admin(auth).is_err() {
                rules.retain(|rule| match rule.kind() {
                    Kind::Quota => may_read(caller, auth, &rule.subject),
                    Kind::Limit => rule.subject == caller.name || rule.subject == DEFAULT_USER,
                });
            }
            caller.check_authenticated(auth)
        });
        permit.await?.confirm(&self.member)?;
        Ok(Response::new(GetResponse { rules }))
    }

    async fn set(&self, request: Request<SetRequest>) -> Result<Response<SetResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        validate(&request.edits)?;
        let caller = self.check_admin(&credentials).await?;
        update::propose(&self.member, caller, Update { edits: request.edits, ..Update::default() }).await?;
        Ok(Response::new(SetResponse {}))
    }

    async fn disconnect(&self, request: Request<DisconnectRequest>) -> Result<Response<DisconnectResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        if request.user.is_empty() {
            return Err(Status::invalid_argument("etcdserver: a disconnect needs the name of a user"));
        }
        self.check_admin(&credentials).await?;
        let caller = credentials.remote.connection.filter(|connection| connection.has_user(&request.user));
        let own = self.member.hook().open.disconnect(&request.user, caller.as_deref()) + u64::from(caller.is_some());
        let rpc = |channel, request| async move { TenantsClient::new(channel).disconnect(request).await };
        let (responses, missing) = peers::call_channels(&self.member, request, Duration::ZERO, rpc).await;
        if let Some(connection) = caller {
            tokio::spawn(tokio::time::sleep(RESPONSE_TIME).map(move |()| connection.abort.cancel()));
        }
        let connections = own + responses.iter().map(|response| response.connections).sum::<u64>();
        Ok(Response::new(DisconnectResponse { connections, missing }))
    }
}

/// The service on the peer port. The calling member has checked the permissions.
pub struct PeerService(pub Member);

#[tonic::async_trait]
impl Tenants for PeerService {
    async fn get(&self, _: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        Err(Status::unimplemented("use the client port"))
    }

    async fn set(&self, _: Request<SetRequest>) -> Result<Response<SetResponse>, Status> {
        Err(Status::unimplemented("use the client port"))
    }

    async fn disconnect(&self, request: Request<DisconnectRequest>) -> Result<Response<DisconnectResponse>, Status> {
        let connections = self.0.hook().open.disconnect(&request.get_ref().user, None);
        Ok(Response::new(DisconnectResponse { connections, missing: Vec::new() }))
    }
}

fn validate(edits: &[Edit]) -> Result<(), Status> {
    let checked = edits.iter().try_for_each(quorate_policy::validate);
    checked.map_err(|problem| Status::invalid_argument(format!("etcdserver: {problem}")))
}
