//! Dispatches client RPCs by path: to one of the proxy's own services, or unchanged to the cluster.

use std::convert::Infallible;
use std::future::ready;

use axum::Router;
use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use quorate_api::admin;
use quorate_api::headers::is_grpc;
use quorate_proto::insight::insight_server::InsightServer;
use quorate_proto::policy::policy_server::PolicyServer;
use quorate_proto::served::etcdserverpb::cluster_server::ClusterServer;
use quorate_proto::served::etcdserverpb::kv_server::KvServer;
use quorate_proto::served::etcdserverpb::lease_server::LeaseServer;
use quorate_proto::served::etcdserverpb::watch_server::WatchServer;
use quorate_proto::tenants::tenants_server::TenantsServer;
use tonic::body::Body;
use tower::Service;

use super::upstream::Upstream;
use super::{cluster, insight, kv, lease, policy, watch};

/// Entry point for client requests. Cheap to clone.
#[derive(Clone)]
pub struct Dispatcher {
    pub upstream: Upstream,
    /// If `None`, KV calls are forwarded without decoding them.
    pub kv: Option<KvServer<kv::Service>>,
    /// Present if the proxy has a namespace.
    pub namespaced: Option<Namespaced>,
    pub watch: WatchServer<watch::Service>,
    pub lease: LeaseServer<lease::Service>,
    pub cluster: ClusterServer<cluster::Service>,
    pub http: Router,
    pub log_calls: bool,
}

#[derive(Clone)]
pub struct Namespaced {
    pub insight: InsightServer<insight::Service>,
    pub policy: PolicyServer<policy::Service>,
    pub tenants: TenantsServer<policy::Service>,
}

type ResponseFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

impl Dispatcher {
    pub fn serve(&self, request: Request<Incoming>) -> ResponseFuture {
        if !is_grpc(&request) {
            return admin::serve(self.http.clone(), request);
        }
        let path = request.uri().path();
        if self.log_calls {
            tracing::info!(method = path, "received an RPC");
        }
        let service = path.strip_prefix('/').and_then(|path| path.split_once('/')).map(|(service, _)| service);
        match (service, &self.kv, &self.namespaced) {
            (Some("etcdserverpb.KV"), Some(kv), _) => kv.clone().call(request),
            (Some("quorate.insight.Insight"), _, Some(namespaced)) => namespaced.insight.clone().call(request),
            (Some("quorate.policy.Policy"), _, Some(namespaced)) => namespaced.policy.clone().call(request),
            (Some("quorate.tenants.Tenants"), _, Some(namespaced)) => namespaced.tenants.clone().call(request),
            (Some("etcdserverpb.Watch"), ..) => self.watch.clone().call(request),
            (Some("etcdserverpb.Lease"), ..) => self.lease.clone().call(request),
            (Some("etcdserverpb.Cluster"), ..) => self.cluster.clone().call(request),
            (Some(_), ..) => self.forward(request),
            (None, ..) => Box::pin(ready(Ok(tonic::Status::unimplemented("malformed method name").into_http()))),
        }
    }

    fn forward(&self, request: Request<Incoming>) -> ResponseFuture {
        let upstream = self.upstream.clone();
        Box::pin(async move {
            let response = upstream.send(request.map(Body::new)).await;
            Ok(response.unwrap_or_else(|status| status.into_http()))
        })
    }
}
