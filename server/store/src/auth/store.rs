//! The users and roles as of the last applied entry.

use std::borrow::Cow;
use std::collections::BTreeMap;

use quorate_proto::authpb::{Role, User};

use super::permissions::{Permissions, is_grantable};

/// Name of the user that must exist while authentication is enabled, and of the role that has all permissions.
pub const ROOT: &str = "root";

/// The initial auth revision, as in etcd.
const FIRST_REVISION: u64 = 1;

/// Users and roles, and whether authentication is enabled.
#[derive(Debug, Clone, PartialEq)]
pub struct AuthStore {
    pub(crate) enabled: bool,
    pub(crate) revision: u64,
    pub(crate) users: BTreeMap<String, User>,
    pub(crate) roles: BTreeMap<String, Role>,
    /// The permissions of each user, derived from `users` and `roles`.
    permissions: BTreeMap<String, Permissions>,
    /// The roles with a permission that fails [`is_grantable`].
    pub(crate) invalid_roles: Vec<String>,
    /// The users that have other permissions at apply time. See [`AuthStore::for_apply`].
    wider_at_apply: BTreeMap<String, Permissions>,
}

impl Default for AuthStore {
    fn default() -> Self {
        Self {
            enabled: false,
            revision: FIRST_REVISION,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            permissions: BTreeMap::new(),
            invalid_roles: Vec::new(),
            wider_at_apply: BTreeMap::new(),
        }
    }
}

impl AuthStore {
    pub fn enabled(&self) -> bool {
        self.enabled
    }

    /// Returns the auth revision. It increases with every change of users, roles and permissions.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// Returns whether a user or a certificate's CN is root or has its role, even if authentication is disabled.
    pub fn is_root(&self, name: &str) -> bool {
        name == ROOT || self.user(name).is_some_and(|user| user.roles.iter().any(|role| role == ROOT))
    }

    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name)
    }

    /// Returns the names of all users in ascending order.
    pub fn users(&self) -> impl Iterator<Item = &String> {
        self.users.keys()
    }

    /// Returns the names of all roles in ascending order.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    pub(super) fn permissions(&self, user: &str) -> Option<&Permissions> {
        self.permissions.get(user)
    }

    /// Returns the permissions against which an entry of `user` is applied.
    ///
    /// Releases up to cec0e9d6 took a permission's empty key for the smallest key, and have applied such writes. An
    /// entry must have the same outcome on every member and in every replay, so only its proposer can refuse it.
    pub(crate) fn for_apply(&self, user: &str) -> Cow<'_, Self> {
        let Some(wider) = self.wider_at_apply.get(user) else { return Cow::Borrowed(self) };
        let permissions = BTreeMap::from([(user.to_owned(), wider.clone())]);
        Cow::Owned(Self { enabled: self.enabled, revision: self.revision, permissions, ..Self::default() })
    }

    /// Returns true if apply would accept requests of `user` that it must not make: writes that some role doesn't
    /// permit, or the lease requests of a deleted user. The former can't become true in a native cluster, so a lagging
    /// member may rely on it.
    pub fn needs_check_before_proposal(&self, user: &str) -> bool {
        self.enabled && !self.invalid_roles.is_empty() || self.lacks_user(user)
    }

    /// The empty name, as in a proxy's certificate without a CN, is nobody who could have been deleted.
    pub(super) fn lacks_user(&self, name: &str) -> bool {
        self.enabled && !name.is_empty() && !self.users.contains_key(name)
    }

    /// Rebuilds the per-user permission cache. Must be called after every change of users or roles.
    pub(crate) fn rebuild_permissions(&mut self) {
        let Self { users, roles, permissions, invalid_roles, wider_at_apply, .. } = self;
        *permissions =
            users.iter().map(|(name, user)| (name.clone(), Permissions::new(user, roles, is_grantable))).collect();
        let invalid = roles.iter().filter(|(_, role)| !role.key_permission.iter().all(is_grantable));
        *invalid_roles = invalid.map(|(name, _)| name.clone()).collect();
        let holders = users.iter().filter(|(_, user)| user.roles.iter().any(|role| invalid_roles.contains(role)));
        *wider_at_apply = holders.map(|(name, user)| (name.clone(), Permissions::new(user, roles, |_| true))).collect();
    }
}

/// Names of the rows of [`crate::backend::Family::Auth`]. They are the same as in etcd.
pub(crate) mod row {
    /// One byte: 1 if authentication is enabled.
    pub const ENABLED: &str = "authEnabled";
    /// 8 bytes, big-endian.
    pub const REVISION: &str = "authRevision";
}
