//! Issues certificates and rotates them without downtime.
//!
//! Members and clients mount three Secrets that only the operator writes ([`contents`]). Their contents come from the
//! cluster's own CAs ([`issue`]), from the user's Secrets, or from cert-manager ([`cert_manager`]). Peers have another
//! CA than clients, because the peer port has no permissions.
//!
//! - [`check`]: validates certificates that the operator didn't issue.
//! - [`phases`]: orders the Secret updates so that no handshake fails.
//! - [`probe`]: probes which certificates the members have loaded. `sites` finds those of other Kubernetes clusters.
//! - [`tls_secret`]: parses TLS Secrets.
//! - [`user`]: the certificates of EtcdUsers.
//! - [`rotation`]: drives the process, using `source` and `write`.

pub mod cert_manager;
pub mod check;
pub mod contents;
pub mod issue;
pub mod phases;
pub mod probe;
pub mod rotation;
mod sites;
mod source;
pub mod tls_secret;
pub mod user;
mod write;

pub use rotation::Certificates;
pub use tls_secret::{CaBundle, CertAndKey, TlsSecret};
