//! Authentication and RBAC. Users, roles and permissions are replicated and persisted. As in etcd, [`Tokens`] live only
//! in memory.

mod caller;
mod refusal;
mod registry;
mod rights;
mod tokens;

pub use caller::Caller;
pub use refusal::Refusal;
pub use registry::{ROOT, Registry};
pub use tokens::Tokens;

pub(crate) use registry::row;
pub(crate) use rights::is_grantable;
