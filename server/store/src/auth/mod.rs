//! Authentication and RBAC. Users, roles and permissions are replicated and persisted. As in etcd, [`Tokens`] live only
//! in memory.

mod caller;
mod error;
pub mod name;
mod permissions;
mod store;
mod tokens;

pub use caller::Caller;
pub use error::AuthError;
pub use permissions::is_grantable;
pub use store::{AuthStore, ROOT};
pub use tokens::Tokens;

pub(crate) use store::row;
