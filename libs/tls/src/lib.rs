//! Networking, TLS and mTLS, with the options of etcd's flags. Certificates, CAs and CRLs are hot-reloaded from their
//! files: changes apply from the next handshake, and existing connections stay open.
//!
//! - [`net`]: addresses, sockets and gRPC connections.
//! - [`server`], [`client`]: the two sides of a TLS connection.
//! - [`protocol`]: TLS versions and cipher suites.
//! - [`certificate`]: X.509 verification.
//! - [`peer`]: the CN and SANs of the peer's certificate.
//! - [`self_signed`]: auto-TLS certificates.
//! - [`TrustStore`], [`Pem`]: verification and parsing of in-memory certificates.
//!
//! This crate is internal to Quorate's binaries.

mod allowed;
mod certificate;
pub mod client;
mod crl;
mod error;
mod handshake;
pub mod net;
pub mod peer;
mod pem;
pub mod protocol;
mod reload;
pub mod self_signed;
pub mod server;
mod trust_store;
mod verifier;

pub use allowed::AllowedNames;
pub use certificate::rejection::{RejectReason, Rejection, Role};
pub use error::Error;
pub use handshake::{explain_error, explain_handshake};
pub use net::nss::disable_nss_modules;
pub use net::tcp::{lookup, resolve};
pub use pem::{InvalidPem, Pem, private_key};
pub use trust_store::TrustStore;
