//! The proxy's `Cluster` service. `MemberList` returns the proxies instead of the members, so that clients with
//! endpoint auto-sync keep using the proxies. All other RPCs are forwarded.

use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::cluster_server::Cluster;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::upstream::Upstream;

const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";
/// Backoff between registration attempts.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(1));

/// Address of this proxy, and the key prefix under which all proxies of the cluster register.
#[derive(Debug, Clone)]
pub struct Advertised {
    /// `HOST:PORT`.
    pub address: String,
    /// `--resolver-prefix`. If empty, this proxy doesn't register, and lists only itself.
    pub prefix: String,
    /// TTL of the registration's lease, in seconds.
    pub ttl: i64,
}

/// The gRPC service. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    pub upstream: Upstream,
    /// If `None`, clients get the cluster's own members.
    pub advertised: Option<Advertised>,
}

/// Value of a registration, in the format of etcd's `naming/endpoints` package.
#[derive(Debug, Serialize, Deserialize)]
struct Registration {
    #[serde(rename = "Op", default)]
    op: u8,
    #[serde(rename = "Addr")]
    address: String,
    /// A string that contains JSON.
    #[serde(rename = "Metadata", default)]
    metadata: serde_json::Value,
}

#[derive(Debug, Serialize, Deserialize)]
struct Metadata {
    name: String,
}

impl Service {
    async fn proxies(&self, advertised: &Advertised) -> Result<Vec<pb::Member>, Status> {
        let member =
            |name: String, address: String| pb::Member { name, client_ur_ls: vec![address], ..Default::default() };
        if advertised.prefix.is_empty() {
            return Ok(vec![member(host_name(), advertised.address.clone())]);
        }
        let (key, range_end) = prefix_range(&advertised.prefix);
        let range = pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
        let found: Response<pb::RangeResponse> =
            self.upstream.unary("/etcdserverpb.KV/Range", Request::new(range)).await?;
        let entries = found.into_inner().kvs.into_iter().filter_map(|pair| {
            let entry: Registration = serde_json::from_slice(&pair.decode().ok()?.value).ok()?;
            let metadata = entry.metadata.as_str().and_then(|text| serde_json::from_str::<Metadata>(text).ok());
            Some(member(metadata.map(|metadata| metadata.name).unwrap_or_default(), entry.address))
        });
        Ok(entries.collect())
    }
}

#[tonic::async_trait]
impl Cluster for Service {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let Some(advertised) = &self.advertised else { return self.upstream.unary(MEMBER_LIST, request).await };
        let members = self.proxies(advertised).await?;
        // If the cluster doesn't respond, the list has no header, but clients still find the proxy.
        let header = match self.upstream.unary::<_, pb::MemberListResponse>(MEMBER_LIST, request).await {
            Ok(response) => response.into_inner().header,
            Err(_) => None,
        };
        Ok(Response::new(pb::MemberListResponse { header, members }))
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        self.upstream.unary("/etcdserverpb.Cluster/MemberAdd", request).await
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        self.upstream.unary("/etcdserverpb.Cluster/MemberRemove", request).await
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        self.upstream.unary("/etcdserverpb.Cluster/MemberUpdate", request).await
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        self.upstream.unary("/etcdserverpb.Cluster/MemberPromote", request).await
    }
}

/// Keeps this proxy registered. Never returns.
pub async fn register(upstream: Upstream, advertised: Advertised) {
    let mut backoff = RETRY_BACKOFF;
    loop {
        if let Err(status) = register_once(&upstream, &advertised).await {
            tracing::warn!(prefix = advertised.prefix, %status, "failed to register this proxy; trying again");
        }
        backoff.wait().await;
    }
}

/// Registers this proxy, and renews the lease of the registration until that fails.
async fn register_once(upstream: &Upstream, advertised: &Advertised) -> Result<(), Status> {
    let grant = pb::LeaseGrantRequest { ttl: advertised.ttl, id: 0 };
    let granted: Response<pb::LeaseGrantResponse> =
        upstream.with_timeout(upstream.unary("/etcdserverpb.Lease/LeaseGrant", Request::new(grant))).await?;
    let pb::LeaseGrantResponse { id, ttl, .. } = granted.into_inner();
    let metadata = serde_json::json!({ "name": host_name() }).to_string();
    let entry = Registration { op: 0, address: advertised.address.clone(), metadata: metadata.into() };
    let value = serde_json::to_vec(&entry).map_err(|error| Status::internal(error.to_string()))?;
    let key = format!("{}{}", prefix_range(&advertised.prefix).0, advertised.address);
    let put = pb::PutRequest { key: key.into(), value: value.into(), lease: id, ..Default::default() };
    let _: Response<pb::PutResponse> =
        upstream.with_timeout(upstream.unary("/etcdserverpb.KV/Put", Request::new(put))).await?;
    tracing::info!(prefix = advertised.prefix, address = advertised.address, "registered this proxy");
    let renew_interval = Duration::from_secs(ttl.unsigned_abs()) / 3;
    loop {
        tokio::time::sleep(renew_interval).await;
        let keepalive = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]);
        let mut responses = upstream
            .stream::<_, pb::LeaseKeepAliveResponse>("/etcdserverpb.Lease/LeaseKeepAlive", Request::new(keepalive))
            .await?;
        if upstream.with_timeout(responses.message()).await?.is_none_or(|response| response.ttl <= 0) {
            return Err(Status::not_found("the registration's lease has expired"));
        }
    }
}

/// Syncs the endpoints with the cluster's member list, immediately and then every `interval`.
pub async fn sync_endpoints(upstream: Upstream, interval: Duration, stop: CancellationToken) {
    let mut known = Vec::new();
    loop {
        match client_urls(&upstream).await {
            Ok(urls) if urls.is_empty() || urls == known => {}
            Ok(urls) => match upstream.set_endpoints(&urls) {
                Ok(()) => {
                    tracing::info!(endpoints = ?urls, "refreshed the endpoints");
                    known = urls;
                }
                Err(error) => tracing::warn!(%error, "a member's client URL can't be used"),
            },
            Err(status) => tracing::warn!(%status, "failed to refresh the endpoints"),
        }
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            () = stop.cancelled() => return,
        }
    }
}

async fn client_urls(upstream: &Upstream) -> Result<Vec<String>, Status> {
    let request = Request::new(pb::MemberListRequest { linearizable: false });
    let response: Response<pb::MemberListResponse> =
        upstream.with_timeout(upstream.unary(MEMBER_LIST, request)).await?;
    let voters = response.into_inner().members.into_iter().filter(|member| !member.is_learner);
    Ok(voters.flat_map(|member| member.client_ur_ls).collect())
}

/// Returns the range of the keys under a prefix: the first key, and the exclusive end.
fn prefix_range(prefix: &str) -> (String, String) {
    let prefix = prefix.trim_end_matches('/');
    // The range ends with `0`, the character after `/` in ASCII.
    (format!("{prefix}/"), format!("{prefix}0"))
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
