//! A client that sends requests unchecked, with a token of its choice.

use quorate_proto::etcdserverpb as pb;
pub use quorate_proto::etcdserverpb::{
    auth_client::AuthClient as Auth, cluster_client::ClusterClient as Cluster, kv_client::KvClient as Kv,
    lease_client::LeaseClient as Lease, maintenance_client::MaintenanceClient as Maintenance,
    watch_client::WatchClient as Watch,
};
use tonic::transport::{Channel, Endpoint};

use super::super::{Mixed, TIMEOUT, retry};

/// The password of all users.
pub const PASSWORD: &str = "secret";

macro_rules! rpc {
    ($client:expr, $service:ident.$method:ident, $message:expr) => {{
        let (channel, request) = $client.prepare($message);
        let mut service = $crate::versions::mixed::differential::client::$service::new(channel);
        service.$method(request).await.map(tonic::Response::into_inner)
    }};
}
pub(crate) use rpc;

#[derive(Clone)]
pub(in super::super) struct Client {
    channel: Channel,
    pub token: Option<String>,
}

impl Client {
    pub fn new(mixed: &Mixed, at: usize) -> Self {
        let endpoint = Endpoint::from_shared(mixed.member(at).client_url()).unwrap();
        Self { channel: endpoint.timeout(TIMEOUT).connect_lazy(), token: None }
    }

    /// Returns a client of another member, with the same token.
    pub fn at(&self, mixed: &Mixed, at: usize) -> Self {
        Self { token: self.token.clone(), ..Self::new(mixed, at) }
    }

    pub async fn log_in(&self, user: &str) -> tonic::Result<Self> {
        let request = pb::AuthenticateRequest { name: user.into(), password: PASSWORD.into() };
        Ok(Self { token: Some(rpc!(self, Auth.authenticate, request)?.token), ..self.clone() })
    }

    pub async fn logged_in(&self, user: &str) -> Self {
        retry("a login", async || self.log_in(user).await).await
    }

    pub fn prepare<T>(&self, message: T) -> (Channel, tonic::Request<T>) {
        let mut request = tonic::Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        (self.channel.clone(), request)
    }
}
