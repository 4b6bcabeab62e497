//! `etcd discovery serve`: a service through which the members of a new cluster find each other.
//!
//! One port serves both discovery protocols: v2 with URLs over HTTP ([`http`]), like the keys API that etcd had up to
//! 3.5, and v3 with keys over gRPC ([`grpc`]), which current releases of etcd use. Both access the same registrations,
//! which [`registry`] stores in a cluster under etcd's names: `/_etcd/registry/TOKEN/_config/size` and
//! `/_etcd/registry/TOKEN/members/ID`. This cluster is an existing one, or a single member in this process with its own
//! data directory.

pub mod command;
mod grpc;
mod http;
mod registry;
mod serve;

pub use serve::{Error, serve};
