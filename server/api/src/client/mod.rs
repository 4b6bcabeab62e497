//! The client port. Each service decodes a request, checks limits and permissions, calls the store or raft, and encodes the
//! response.

pub mod auth;
pub mod cluster;
mod concurrency;
mod counted;
mod health;
pub mod kv;
mod lease;
mod maintenance;
mod member;
mod probe;
mod scrape;
mod services;
mod unreadable;
pub mod watch;
mod watching;

pub use cluster::members::list as members;
pub use cluster::v2_members::routes as v2_members;
pub use kv::large::{Inside, Large};
pub use kv::reads::Reads;
pub use member::{Limits, Member};
pub use scrape::scrape;
pub use services::{Parts, Services, services};
pub use watching::watch_service;
