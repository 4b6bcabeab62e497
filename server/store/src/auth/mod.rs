//! Authentication and RBAC. Users, roles and permissions are replicated and persisted. As in etcd, [`Tokens`] live only
//! in memory.

mod caller;
mod error;
mod store;
mod permissions;
mod tokens;

pub use caller::Caller;
pub use error::AuthError;
pub use store::{ROOT, AuthStore};
pub use tokens::Tokens;

pub(crate) use store::row;
pub(crate) use permissions::is_grantable;
