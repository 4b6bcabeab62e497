//! Services that run alongside a cluster: the TCP [`gateway`], the [`grpc`] proxy and [`discovery`]. This crate is
//! internal to Quorate's binaries.

pub mod command;
pub mod discovery;
pub mod gateway;
pub mod grpc;
mod srv;
