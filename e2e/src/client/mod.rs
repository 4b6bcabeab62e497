//! Clients other than gRPC: command-line tools, HTTP, a browser and Prometheus.

pub mod browser;
pub mod ctl;
pub mod gateway;
pub mod health;
pub mod prometheus;
pub mod terminal;
