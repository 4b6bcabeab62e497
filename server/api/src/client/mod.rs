//! The client port. Each service decodes a request, checks limits and permissions, calls the store or raft, and encodes
//! the response.

pub mod auth;
pub mod cluster;
mod concurrency;
mod decode_error;
mod health;
mod hook;
pub mod insight;
pub mod kv;
mod lease;
mod maintenance;
mod member;
pub mod policy;
mod probe;
mod rpc_tracker;
mod scrape;
mod services;
pub mod takeover;
pub mod watch;
mod watch_setup;

pub use cluster::members::list as members;
pub use cluster::v2_members::routes as v2_members;
pub use hook::Hook;
pub use kv::large::{GRPC_HEADER_BYTES, InProcess, LargeMessage};
pub use kv::read_timer::ReadTimer;
pub use member::{Limits, Member};
pub use scrape::scrape;
pub use services::{Dependencies, Services, services};
pub use watch_setup::watch_service;
