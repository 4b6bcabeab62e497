//! Addresses, sockets and gRPC connections, with or without TLS.

pub mod address;
pub mod dial;
pub mod grpc;
pub mod keepalive;
pub mod listen;
pub(crate) mod nss;
mod resolver;
pub(crate) mod stream;
pub(crate) mod tcp;
