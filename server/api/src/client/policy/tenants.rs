//! The Tenants service.
//!
//! An edit becomes an entry of release 0.1.2 if possible, so that upgrades and rollbacks work. Such an entry replaces
//! the whole rule. The leader therefore converts all edits, one at a time.

use std::time::Duration;

use futures::FutureExt;
use quorate_consensus::NO_MEMBER;
use quorate_policy::{DEFAULT_USER, Edit, Kind, Rule, v1};
use quorate_proto::tenants::tenants_client::TenantsClient;
use quorate_proto::tenants::tenants_server::Tenants;
use quorate_proto::tenants::{DisconnectRequest, DisconnectResponse, GetRequest, GetResponse, SetRequest, SetResponse};
use quorate_store::Store;
use quorate_store::auth::{Caller, ROOT};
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
        self.check_admin(&credentials).await?;
        let (member, raft) = (&self.member, self.member.raft());
        match raft.leader() {
            _ if !raft.capabilities().policy => edit(member, request.edits, None).await,
            NO_MEMBER => Err(status::no_leader()),
            leader if leader == raft.identity().member_id => edit_as_leader(member, request.edits).await,
            leader => forward(member, leader, request).await,
        }?;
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

    async fn set(&self, request: Request<SetRequest>) -> Result<Response<SetResponse>, Status> {
        // The caller may run a later release.
        validate(&request.get_ref().edits)?;
        edit_as_leader(&self.0, request.into_inner().edits).await?;
        Ok(Response::new(SetResponse {}))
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

async fn forward(member: &Member, leader: u64, request: SetRequest) -> Result<(), Status> {
    let raft = member.raft();
    let urls = raft.status().members.into_iter().find(|other| other.id == leader).map(|leader| leader.peer_urls);
    let mut client = TenantsClient::new(raft.insight_channel(leader, &urls.unwrap_or_default())?);
    match tokio::time::timeout(raft.request_timeout(), client.set(raft.peer_request(leader, request.clone()))).await {
        // The client expects this member to enforce the rule.
        Ok(Ok(_)) => raft.read_barrier().await.map(drop).map_err(status::raft),
        Ok(Err(status)) if peers::is_too_old(&status) => {
            let _serial = member.policy_edits().lock().await;
            edit(member, request.edits, None).await
        }
        Ok(Err(status)) if status.message().starts_with("etcdserver: ") => {
            Err(Status::new(status.code(), status.message()))
        }
        Ok(Err(_)) | Err(_) => Err(status::raft(quorate_consensus::Error::LeaderFailed)),
    }
}

async fn edit_as_leader(member: &Member, edits: Vec<Edit>) -> Result<(), Status> {
    let _serial = member.policy_edits().lock().await;
    let term = member.raft().confirm_leadership().await.map_err(update::retryable)?.term;
    // An earlier edit may have timed out.
    member.raft().wait_log_applied().await.map_err(status::raft)?;
    edit(member, edits, Some(term)).await
}

async fn edit(member: &Member, edits: Vec<Edit>, term: Option<u64>) -> Result<(), Status> {
    let update = match v1::changes(&member.store().policy(), &edits) {
        Some(changes) => Update { changes, ..Update::default() },
        None => Update { edits, ..Update::default() },
    };
    let root = Caller { name: ROOT.to_owned(), revision: member.store().auth().revision() };
    update::propose(member, root, update, term).await
}
