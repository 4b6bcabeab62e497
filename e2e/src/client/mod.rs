//! Clients other than Rust's gRPC client: command-line tools, etcd's Go client, HTTP, a browser and Prometheus.

pub mod browser;
pub mod ctl;
pub mod gateway;
pub mod health;
pub mod load;
pub mod prometheus;
pub mod terminal;
