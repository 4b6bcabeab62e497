//! `etcd grpc-proxy start`: balances client RPCs over the members round-robin, and coalesces identical watches and
//! keepalives.
//!
//! [`dispatch`] routes incoming RPCs, and [`upstream`] sends them to a member. [`watch`] and [`lease`] share streams
//! between clients, [`kv`], [`insight`] and [`policy`] add the namespace to keys, and [`cluster`] lists the proxies
//! instead of the members. The proxy has no cache: a read through it is as fresh as a direct one.

mod admin;
mod body;
mod cluster;
mod dispatch;
mod insight;
mod kv;
mod lease;
mod namespace;
mod policy;
mod start;
mod upstream;
mod watch;

pub use cluster::Advertised;
pub use namespace::Namespace;
pub use start::{Error, Options, run, start};
pub use upstream::{BadEndpoint, Settings, Upstream};
