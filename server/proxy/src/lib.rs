//! Proxies between clients and a cluster. `etcd gateway` forwards TCP connections, `etcd grpc-proxy` forwards gRPC calls.

pub mod command;
pub mod discovery;
pub mod gateway;
pub mod grpc;
