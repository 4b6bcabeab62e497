//! Tests `etcd gateway` and `etcd grpc-proxy`.

pub(crate) mod gateway;
pub(crate) mod grpc_proxy;
pub(crate) mod namespace;
pub(crate) mod rbac;
