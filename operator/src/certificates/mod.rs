//! Issues certificates, and replaces them while members and clients use them.
//!
//! Members and clients read three Secrets, which only the operator writes ([`wanted`]). Their contents come from the cluster's own
//! authority ([`issue`]), from Secrets that the user provides, or from an [`issuer`] of cert-manager. [`check`] tests certificates that the
//! operator hasn't issued itself.
//!
//! [`exchange`] decides in which order the Secrets change, so that no connection is refused in between; it is pure. [`prove`] asks the
//! members which certificates they already use. [`material`] parses a Secret with certificates. [`rotation`] runs the whole process, with the
//! help of `source` and `write`.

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
