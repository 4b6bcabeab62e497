//! Issues certificates and rotates them without downtime.
//!
//! Members and clients mount three Secrets that only the operator writes ([`wanted`]). Their contents come from the
//! cluster's own CA ([`issue`]), from the user's Secrets, or from cert-manager ([`issuer`]).
//!
//! - [`check`]: validates certificates that the operator didn't issue.
//! - [`exchange`]: orders the Secret updates so that no handshake fails.
//! - [`prove`]: probes which certificates the members have loaded.
//! - [`material`]: parses TLS Secrets.
//! - [`rotation`]: drives the process, using `source` and `write`.

pub mod check;
pub mod exchange;
pub mod issue;
pub mod issuer;
pub mod material;
pub mod prove;
pub mod rotation;
mod source;
pub mod wanted;
mod write;

pub use material::{Material, Pair, Trust};
pub use rotation::Certificates;
