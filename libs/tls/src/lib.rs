//! Connections to members, and TLS with the options of etcd's flags. Certificates, CAs and revocation lists come from files that may
//! change at any time: changes apply from the next handshake on, and existing connections continue.
//!
//! - [`net`]: addresses, sockets and gRPC connections.
//! - [`server`], [`client`]: the two sides of a TLS connection. [`protocol`]: their TLS versions and cipher suites.
//! - [`certificate`]: verification. [`peer`]: the names in the other side's certificate. [`self_signed`]: generated certificates.
//! - [`Authorities`], [`Pem`]: verification and parsing of certificates that aren't in files.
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
