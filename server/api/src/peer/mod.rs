//! The peer port: gRPC between members, and the HTTP endpoints that etcd has on this port.

mod append;
mod connection;
mod downgrade;
mod forward;
mod hash;
mod identity;
mod lease;
mod members;
mod service;
mod services;
mod snapshot;
mod upgrade;

pub use connection::Connection;
pub use service::Service;
pub use services::{MAX_CONCURRENT_STREAMS, Services, process_route, services};
