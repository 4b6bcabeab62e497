//! Errors of etcd's API. Many share one gRPC code, so only their messages tell them apart.

/// The ends of the entries in a status response's `errors` with which a member reports corruption to the operator.
pub const CORRUPT_STORE: &str = "has a corrupt store";
pub const CORRUPT_WAL: &str = "has a corrupt WAL";
/// The header of a status response with the Unix time at which this process rebuilt a corrupt store. The member is
/// intact again, and tools take every entry in `errors` for a current fault.
pub const STORE_REBUILT_HEADER: &str = "quorate-store-rebuilt";

/// Variants are named as in etcd's `rpctypes` package.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EtcdError {
    AuthFailed,
    AuthNotEnabled,
    AuthOldRevision,
    Compacted,
    LeaseExist,
    LeaseNotFound,
    NoSpace,
    PermissionDenied,
    RequestTooLarge,
    TooManyOps,
    Unhealthy,
    UserEmpty,
    UserNotFound,
}

impl EtcdError {
    /// Classifies a gRPC status message. Ignores its prefix (`etcdserver:` or `auth:`), which depends on the RPC.
    pub fn of(message: &str) -> Option<Self> {
        let known = [
            (Self::AuthFailed, "authentication failed"),
            (Self::AuthNotEnabled, "authentication is not enabled"),
            (Self::AuthOldRevision, "revision of auth store is old"),
            (Self::Compacted, "required revision has been compacted"),
            (Self::LeaseExist, "lease already exists"),
            (Self::LeaseNotFound, "requested lease not found"),
            (Self::NoSpace, "database space exceeded"),
            (Self::PermissionDenied, "permission denied"),
            (Self::RequestTooLarge, "request is too large"),
            (Self::TooManyOps, "too many operations in txn request"),
            (Self::Unhealthy, "unhealthy cluster"),
            (Self::UserEmpty, "user name is empty"),
            (Self::UserNotFound, "user name not found"),
        ];
        known.into_iter().find(|(_, text)| message.contains(text)).map(|(error, _)| error)
    }

    /// Returns whether the caller lacks credentials or permissions.
    pub fn is_denial(self) -> bool {
        matches!(self, Self::AuthFailed | Self::PermissionDenied | Self::UserEmpty)
    }
}
