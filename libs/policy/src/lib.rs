//! The policy: prefix quotas, user limits and leader priorities, as the server and the tools see them.
//!
//! - [`Policy`] holds the rules, and [`Maximum`] lists what they can limit.
//! - [`v1`] converts from and to the messages of the Policy service, which have fewer maxima.
//! - [`Refusal`] names the rule that has refused a request.
//!
//! This crate is internal to Quorate's binaries.

mod edits;
mod maximum;
mod policy;
mod refusal;
pub mod v1;

pub use edits::{deletion, edit, replacement, validate};
pub use maximum::{Maxima, Maximum};
pub use policy::{DEFAULT_LEADER_PRIORITY, DEFAULT_USER, Format, Policy};
pub use quorate_proto::tenants::{Edit, Kind, Rule};
pub use refusal::Refusal;

/// gRPC metadata of an error, with the text of its [`Refusal`]. Clients match on etcd's messages, which must not change.
pub const REFUSAL_HEADER: &str = "quorate-rule";
/// gRPC metadata that exempts an administrator's write from the quotas.
pub const UNDO_HEADER: &str = "quorate-undo";
