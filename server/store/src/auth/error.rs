//! Authentication and authorization errors.

/// An auth error. Variants are named after the corresponding etcd errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    #[error("authentication is not enabled")]
    NotEnabled,
    #[error("root user does not exist")]
    RootUserMissing,
    #[error("root user does not have root role")]
    RootRoleMissing,
    /// The request needs a user but has no credentials, or the name of a new user is empty.
    #[error("user name is empty")]
    UserEmpty,
    #[error("user name already exists")]
    UserExists,
    #[error("user name not found")]
    UserNotFound,
    /// A user or role name is too long to be exported in a snapshot.
    #[error("name is too long for a snapshot")]
    NameTooLong,
    #[error("role name is empty")]
    RoleEmpty,
    #[error("role name already exists")]
    RoleExists,
    #[error("role name not found")]
    RoleNotFound,
    #[error("role is not granted to the user")]
    RoleNotGranted,
    #[error("permission not given")]
    PermissionNotGiven,
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    #[error("permission denied")]
    PermissionDenied,
    #[error("authentication failed, invalid user ID or password")]
    Failed,
    #[error("authentication failed, password was given for no password user")]
    NoPasswordUser,
    #[error("invalid auth token")]
    InvalidToken,
    /// The change would leave the cluster without the user `root` or its role, or the range of a permission is empty.
    #[error("invalid auth management")]
    InvalidManagement,
    /// Users, roles or permissions have changed since the caller was authenticated.
    #[error("revision of auth store is old")]
    OldRevision,
}
