//! Connections to members, and TLS for clients and servers with the options of etcd's flags. Certificates, authorities and
//! revocation lists come from files that may change at any time. Further features are checks of the names in certificates, and
//! generated certificates.
//!
//! - [`address`], [`dial`]: parse the address of a server, and connect to it.
//! - [`grpc`]: settings of gRPC connections.
//! - [`listen`]: listens for connections. [`keepalive`]: ends connections whose other side has vanished.
//! - [`server`], [`client`]: the two sides of a TLS connection. Changed files are used from the next handshake on, and existing
//!   connections continue.
//! - [`peer`]: names in the certificate of the other side, for checks and logs after the handshake.
//! - [`protocol`]: TLS versions and cipher suites, with the names that etcd's flags use.
//! - [`self_signed`]: generated certificates for members without their own.
//! - [`Authorities`], [`Pem`]: verification and parsing of certificates that aren't in files.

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
