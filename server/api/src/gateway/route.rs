//! Routing table from HTTP paths to gRPC methods, built from the `google.api.http` options in the proto files.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use http::uri::PathAndQuery;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, Value};

/// The protobuf option that maps a method to HTTP, and the fields that we read from it.
const HTTP_OPTION: &str = "google.api.http";
const POST: &str = "post";
const ADDITIONAL_BINDINGS: &str = "additional_bindings";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the protobuf descriptors can't be read")]
    Descriptors(#[from] prost_reflect::DescriptorError),
    #[error("the protobuf descriptors lack the option {HTTP_OPTION}")]
    NoRules,
    #[error("{0} is not the path of a gRPC method")]
    Path(String),
}

/// gRPC method that can be called over HTTP.
#[derive(Debug)]
pub struct Route {
    pub method: MethodDescriptor,
    /// Path of the method in gRPC requests.
    pub grpc_path: PathAndQuery,
}

impl Route {
    fn new(method: MethodDescriptor) -> Result<Self, Error> {
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        match PathAndQuery::try_from(&path) {
            Ok(grpc_path) => Ok(Self { method, grpc_path }),
            Err(_) => Err(Error::Path(path)),
        }
    }

    pub fn input(&self) -> MessageDescriptor {
        self.method.input()
    }

    pub fn output(&self) -> MessageDescriptor {
        self.method.output()
    }
}

/// Methods by HTTP path. A method can have several paths.
#[derive(Debug)]
pub struct Routes(BTreeMap<String, Arc<Route>>);

impl Routes {
    /// Builds the table for etcd's API.
    pub fn load() -> Result<Self, Error> {
        let pool = DescriptorPool::decode(quorate_proto::DESCRIPTORS)?;
        let rule = pool.get_extension_by_name(HTTP_OPTION).ok_or(Error::NoRules)?;
        let mut routes = BTreeMap::new();
        for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
            let options = method.options();
            if !options.has_extension(&rule) {
                continue;
            }
            let route = Arc::new(Route::new(method)?);
            let mut paths = Vec::new();
            collect_paths(&options.get_extension(&rule), &mut paths);
            routes.extend(paths.into_iter().map(|path| (path, Arc::clone(&route))));
        }
        Ok(Self(routes))
    }

    pub fn find(&self, path: &str) -> Option<&Arc<Route>> {
        self.0.get(path)
    }

    /// Returns the routes in alphabetical order of their paths.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Route)> {
        self.0.iter().map(|(path, route)| (path.as_str(), route.as_ref()))
    }
}

fn collect_paths(rule: &Value, paths: &mut Vec<String>) {
    let Some(rule) = rule.as_message() else { return };
    let field = |name: &str| -> Option<Cow<'_, Value>> { DynamicMessage::get_field_by_name(rule, name) };
    paths.extend(field(POST).and_then(|path| path.as_str().map(str::to_owned)).filter(|path| !path.is_empty()));
    if let Some(others) = field(ADDITIONAL_BINDINGS) {
        for other in others.as_list().unwrap_or_default() {
            collect_paths(other, paths);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::metrics::Metrics;

    use super::*;

    #[test]
    fn paths_and_aliases_resolve_to_grpc_methods() {
        let routes = Routes::load().unwrap();
        for (path, method) in [
            ("/v3/kv/range", "/etcdserverpb.KV/Range"),
            ("/v3/lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
            ("/v3/kv/lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
            ("/v3/maintenance/transfer-leadership", "/etcdserverpb.Maintenance/MoveLeader"),
            ("/v3/lock/lock", "/v3lockpb.Lock/Lock"),
            ("/v3/election/observe", "/v3electionpb.Election/Observe"),
        ] {
            assert_eq!(routes.find(path).unwrap().grpc_path, method);
        }
        assert!(routes.find("/v3/kv/rangestream").is_none());
    }

    /// `RangeStream` was added in etcd 3.7, whose gateway doesn't serve it either.
    #[test]
    fn every_method_except_range_stream_has_route() {
        let routes = Routes::load().unwrap();
        let pool = DescriptorPool::decode(quorate_proto::DESCRIPTORS).unwrap();
        let has_path =
            |method: &MethodDescriptor| routes.iter().any(|(_, route)| route.method.full_name() == method.full_name());
        let methods: Vec<MethodDescriptor> =
            pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()).collect();
        let without: Vec<&str> =
            methods.iter().filter(|&method| !has_path(method)).map(MethodDescriptor::name).collect();
        assert_eq!(without, ["RangeStream"]);
    }

    #[test]
    fn every_route_has_rpc_metrics() {
        let metrics = Metrics::new(false);
        for (path, route) in Routes::load().unwrap().iter() {
            assert!(metrics.rpcs.get(route.grpc_path.as_str()).is_some(), "{path}");
        }
    }
}
