//! v3 discovery (`--discovery-endpoints`): the initial members find each other through keys in another, running
//! cluster.
//!
//! All keys begin with `/_etcd/registry/TOKEN`. The user has stored the number of members at `_config/size`. Each
//! member stores `name=url` at `members/ID`. The members that registered first form the cluster.

use quorate_config::DiscoveryV3;
use quorate_format::secret;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::{self as pb, range_request, watch_request};
use quorate_tls::client::{Connector, Settings, key_pair};
use quorate_tls::net::address::{self, Address};
use quorate_tls::net::dial::Dialer;
use quorate_tls::net::grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::DiscoveryBackoff;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("discovery: size key {0} not found: set it to the number of members in the new cluster")]
    SizeNotFound(String),
    #[error("discovery: size key is bad: {key} is {value:?}, but must be a number above 0")]
    SizeBad { key: String, value: String },
    #[error("discovery: cluster is full: {size} members have registered below {prefix} before this one")]
    Full { size: usize, prefix: String },
    #[error("discovery: certificates of --discovery-cert, --discovery-key or --discovery-cacert can't be used")]
    Tls(#[from] quorate_tls::Error),
    #[error("discovery: --discovery-cert and --discovery-key must both be given, or neither")]
    IncompleteKeyPair,
    #[error("discovery: {endpoint} in --discovery-endpoints is not a valid URL")]
    Endpoint { endpoint: String, source: address::Error },
    #[error("discovery: the service returned an invalid authentication token for --discovery-user")]
    Token,
    #[error("discovery: {0}")]
    Call(Box<Status>),
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Call(Box::new(status))
    }
}

/// Registers this member and waits for the others. Returns the members in `--initial-cluster` format. `own` is
/// `name=url` of this member.
pub async fn join(discovery: &DiscoveryV3, member_id: u64, own: &str) -> Result<String, Error> {
    let channels = connect(discovery)?;
    let mut backoff = DiscoveryBackoff::default();
    loop {
        for channel in &channels {
            match Registry::new(discovery, channel.clone(), member_id).join(own).await {
                Err(Error::Call(status)) => tracing::warn!(error = %status, "the discovery service failed"),
                decided => return decided,
            }
        }
        backoff.wait().await;
    }
}

struct Registry<'a> {
    discovery: &'a DiscoveryV3,
    channel: Channel,
    prefix: String,
    own_key: String,
}

/// The key and value of a registered member.
struct Registration {
    key: Vec<u8>,
    value: String,
}

impl<'a> Registry<'a> {
    fn new(discovery: &'a DiscoveryV3, channel: Channel, member_id: u64) -> Self {
        let prefix = format!("/_etcd/registry/{}", discovery.token);
        let own_key = format!("{prefix}/members/{member_id:x}");
        Self { discovery, channel, prefix, own_key }
    }

    async fn join(&self, own: &str) -> Result<String, Error> {
        let token = self.log_in().await?;
        // Fail before registering if the cluster is already full.
        self.fetch(token.as_ref()).await?;
        let put =
            pb::PutRequest { key: self.own_key.clone().into(), value: own.to_owned().into(), ..Default::default() };
        let request = self.request(put, token.as_ref());
        KvClient::new(self.channel.clone()).put(request).await?;
        tracing::info!(key = self.own_key, value = own, "registered with the discovery service");
        loop {
            let (members, size, revision) = self.fetch(token.as_ref()).await?;
            if members.len() >= size {
                let values: Vec<String> = members.into_iter().take(size).map(|member| member.value).collect();
                return Ok(values.join(","));
            }
            tracing::info!(found = members.len(), size, "waiting for other members to register");
            self.wait_for_more(revision + 1, token.as_ref()).await?;
        }
    }

    /// Returns the members in registration order, the cluster size and the current revision. Fails if the cluster is
    /// full without this member.
    async fn fetch(&self, token: Option<&AsciiMetadataValue>) -> Result<(Vec<Registration>, usize, i64), Error> {
        let size = self.size(token).await?;
        let (prefix, end) = self.members();
        let range = pb::RangeRequest {
            key: prefix.clone().into(),
            range_end: end.into(),
            sort_target: range_request::SortTarget::Create as i32,
            sort_order: range_request::SortOrder::Ascend as i32,
            ..Default::default()
        };
        let reply = KvClient::new(self.channel.clone()).range(self.request(range, token)).await?.into_inner();
        let revision = reply.header.map(|header| header.revision).unwrap_or_default();
        let members: Vec<Registration> = reply
            .kvs
            .into_iter()
            .map(|pair| Registration {
                key: pair.key.to_vec(),
                value: String::from_utf8_lossy(&pair.value).into_owned(),
            })
            .collect();
        let is_own = |member: &Registration| member.key == self.own_key.as_bytes();
        match members.len() >= size && !members.iter().take(size).any(is_own) {
            true => Err(Error::Full { size, prefix }),
            false => Ok((members, size, revision)),
        }
    }

    /// Returns the range of the members' keys: its start, and its exclusive end.
    fn members(&self) -> (String, String) {
        // `0` is the character after `/`.
        (format!("{}/members/", self.prefix), format!("{}/members0", self.prefix))
    }

    async fn size(&self, token: Option<&AsciiMetadataValue>) -> Result<usize, Error> {
        let key = format!("{}/_config/size", self.prefix);
        let range = pb::RangeRequest { key: key.clone().into(), ..Default::default() };
        let reply = KvClient::new(self.channel.clone()).range(self.request(range, token)).await?.into_inner();
        let Some(pair) = reply.kvs.into_iter().next() else { return Err(Error::SizeNotFound(key)) };
        let value = String::from_utf8_lossy(&pair.value).into_owned();
        match value.parse() {
            Ok(size) if size > 0 => Ok(size),
            _ => Err(Error::SizeBad { key, value }),
        }
    }

    /// Waits for a change to a member key, starting at `revision`.
    async fn wait_for_more(&self, revision: i64, token: Option<&AsciiMetadataValue>) -> Result<(), Error> {
        let (prefix, end) = self.members();
        let create = pb::WatchCreateRequest {
            key: prefix.into(),
            range_end: end.into(),
            start_revision: revision,
            ..Default::default()
        };
        let create = pb::WatchRequest { request_union: Some(watch_request::RequestUnion::CreateRequest(create)) };
        // Keep the request stream open, or the watch would end.
        let requests = futures::StreamExt::chain(futures::stream::iter([create]), futures::stream::pending());
        let mut request = Request::new(requests);
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.clone());
        }
        let mut events = WatchClient::new(self.channel.clone()).watch(request).await?.into_inner();
        while let Some(response) = events.message().await? {
            if response.canceled || !response.events.is_empty() {
                return Ok(());
            }
        }
        Err(Status::unavailable("the watch of the discovery service ended").into())
    }

    async fn log_in(&self) -> Result<Option<AsciiMetadataValue>, Error> {
        let DiscoveryV3 { user, password, .. } = self.discovery;
        // As in etcdctl, the user name may contain the password after a colon.
        let (name, password) = match user.split_once(':') {
            Some((name, own)) if password.is_empty() => (name, own),
            _ => (user.as_str(), password.as_str()),
        };
        if name.is_empty() {
            return Ok(None);
        }
        let login = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        let reply = AuthClient::new(self.channel.clone()).authenticate(self.request(login, None)).await?;
        reply.into_inner().token.parse().map(Some).map_err(|_| Error::Token)
    }

    fn request<T>(&self, message: T, token: Option<&AsciiMetadataValue>) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.discovery.request_timeout);
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }
}

/// Returns a channel for each endpoint. It connects on first use.
fn connect(discovery: &DiscoveryV3) -> Result<Vec<Channel>, Error> {
    let pair = key_pair(discovery.cert.as_deref(), discovery.key.as_deref(), Error::IncompleteKeyPair)?;
    let wants_tls = pair.is_some() || discovery.cacert.is_some() || !discovery.insecure_transport;
    let parse = |endpoint: &String| {
        let failed = |source| Error::Endpoint { endpoint: secret::address(endpoint), source };
        Address::parse(endpoint, wants_tls).map_err(failed)
    };
    let addresses = discovery.endpoints.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let dial = match addresses.iter().any(Address::is_tls) {
        true => Dialer::new(Connector::new(Settings {
            pair,
            ca_file: discovery.cacert.clone(),
            skip_verification: discovery.insecure_skip_tls_verify,
            ..Settings::default()
        })?),
        false => Dialer::default(),
    };
    let channel = |address: Address| {
        grpc::endpoint(&address)
            .connect_timeout(discovery.dial_timeout)
            .http2_keep_alive_interval(discovery.keepalive_time.max(grpc::KEEPALIVE_INTERVAL))
            .keep_alive_timeout(discovery.keepalive_timeout)
            .connect_with_connector_lazy(dial.clone().connector(address))
    };
    Ok(addresses.into_iter().map(channel).collect())
}
