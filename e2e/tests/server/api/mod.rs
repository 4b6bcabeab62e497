//! Tests the API and its listeners.

pub(crate) mod certificate_expiry;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod lock_command;
pub(crate) mod passwords;
pub(crate) mod revocation;
pub(crate) mod sockets;
pub(crate) mod tls;
pub(crate) mod v2_members;
