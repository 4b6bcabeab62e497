//! The users and roles as of the last applied entry.

use std::collections::BTreeMap;

use quorate_proto::authpb::{Role, User};

use super::permissions::Permissions;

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
}

impl Default for AuthStore {
    fn default() -> Self {
        Self {
            enabled: false,
            revision: FIRST_REVISION,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            permissions: BTreeMap::new(),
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

    /// Rebuilds the per-user permission cache. Must be called after every change of users or roles.
    pub(crate) fn rebuild_permissions(&mut self) {
        let Self { users, roles, permissions, .. } = self;
        *permissions = users.iter().map(|(name, user)| (name.clone(), Permissions::new(user, roles))).collect();
    }
}

/// Names of the rows of [`crate::backend::Family::Auth`]. They are the same as in etcd.
pub(crate) mod row {
    /// One byte: 1 if authentication is enabled.
    pub const ENABLED: &str = "authEnabled";
    /// 8 bytes, big-endian.
    pub const REVISION: &str = "authRevision";
}
