//! Networking, TLS and mTLS, with the options of etcd's flags. Certificates, CAs and CRLs are hot-reloaded from their
//! files: changes apply from the next handshake, and existing connections stay open.
//!
//! - [`net`]: addresses, sockets and gRPC connections.
//! - [`server`], [`client`]: the two sides of a TLS connection.
//! - [`protocol`]: TLS versions and cipher suites.
//! - [`certificate`]: X.509 verification.
//! - [`peer`]: the CN and SANs of the peer's certificate.
//! - [`self_signed`]: auto-TLS certificates.
//! - [`Authorities`], [`Pem`]: verification and parsing of in-memory certificates.
//!
//! This crate is internal to Quorate's binaries.

mod allowed;
mod authorities;
mod certificate;
pub mod client;
mod error;
mod files;
mod handshake;
pub mod net;
pub mod peer;
mod pem;
pub mod protocol;
mod revoked;
pub mod self_signed;
pub mod server;
mod verifier;

pub use allowed::Allowed;
pub use authorities::Authorities;
pub use certificate::refusal::{End, Reason, Refusal};
pub use error::Error;
pub use handshake::{explain, explained};
pub use net::names::look_up_without_libraries;
pub use net::tcp::lookup;
pub use pem::{Pem, Problem, private_key};
