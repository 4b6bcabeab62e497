//! Finds the changes that give one cluster the users and roles of another.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use prost::Message;
use quorate_format::bbolt::Reader;
use quorate_proto::authpb::{self, Permission, permission};
use quorate_restore::database::all_rows;

use crate::restore::{AuthState, Error};

const ROOT: &str = "root";

/// A cluster's users and roles. It has no `Debug`, because of the password hashes.
#[derive(Clone)]
pub(super) struct Accounts {
    pub(super) state: AuthState,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Permissions>,
}

#[derive(Clone)]
struct User {
    /// `None` for a user that was added with `--no-password`.
    hash: Option<Bytes>,
    roles: BTreeSet<String>,
}

/// The type of permission for each key and range end.
type Permissions = BTreeMap<(Bytes, Bytes), permission::Type>;

pub(super) enum Change {
    AddRole(String),
    DeleteRole(String),
    GrantPermission { role: String, permission: Permission },
    RevokePermission { role: String, key: Bytes, range_end: Bytes },
    AddUser { name: String, no_password: bool },
    DeleteUser(String),
    SetPassword { user: String, hash: Bytes },
    GrantRole { user: String, role: String },
    RevokeRole { user: String, role: String },
}

impl Accounts {
    pub(super) fn unused() -> Self {
        Self { state: AuthState::INITIAL, users: BTreeMap::new(), roles: BTreeMap::new() }
    }

    pub(super) fn is_unused(&self) -> bool {
        self.state.revision <= AuthState::INITIAL.revision && self.users.is_empty() && self.roles.is_empty()
    }

    pub(super) fn read(snapshot: &Reader) -> Result<Self, Error> {
        let mut accounts = Self { state: AuthState::read(snapshot)?, ..Self::unused() };
        for (name, row) in all_rows(snapshot, "authUsers")? {
            let user = authpb::User::decode(row.as_slice()).map_err(Error::Account)?;
            let hash = Some(user.password).filter(|_| !user.options.is_some_and(|options| options.no_password));
            let roles = user.roles.into_iter().collect();
            accounts.users.insert(String::from_utf8_lossy(&name).into_owned(), User { hash, roles });
        }
        for (name, row) in all_rows(snapshot, "authRoles")? {
            let permissions = accounts.roles.entry(String::from_utf8_lossy(&name).into_owned()).or_default();
            for granted in authpb::Role::decode(row.as_slice()).map_err(Error::Account)?.key_permission {
                let kind = granted.perm_type();
                // etcd can store several permissions for one range, and honours all.
                let known = permissions.entry((granted.key, granted.range_end)).or_insert(kind);
                *known = if *known == kind { kind } else { permission::Type::Readwrite };
            }
        }
        Ok(accounts)
    }
}

/// Returns the changes that turn `found` into `wanted`, except for `kept_users`.
pub(super) fn changes(wanted: &Accounts, found: &Accounts, kept_users: &[String]) -> Vec<Change> {
    // While authentication is enabled, the user and the role `root` must stay.
    let is_needed = |name: &str| found.state.is_enabled && name == ROOT;
    let is_kept = |name: &String| kept_users.contains(name) && found.users.contains_key(name);
    let mut changes = Vec::new();
    for (role, permissions) in &wanted.roles {
        role_changes(role, permissions, found.roles.get(role), &mut changes);
    }
    for (name, user) in wanted.users.iter().filter(|(name, _)| !is_kept(name)) {
        let mut user = user.clone();
        // A user can keep a role that doesn't exist, but can't be granted one.
        user.roles.retain(|role| role == ROOT || wanted.roles.contains_key(role));
        if let Some(root) = found.users.get(name).filter(|_| is_needed(name)) {
            user.roles.insert(ROOT.to_owned());
            // It can't be added again with another option. No password matches an empty hash.
            user.hash = root.hash.as_ref().map(|_| user.hash.unwrap_or_default());
        }
        user_changes(name, user, found.users.get(name), &mut changes);
    }
    for name in found.users.keys().filter(|name| !wanted.users.contains_key(*name) && !is_kept(name)) {
        changes.push(match is_needed(name) {
            true => Change::SetPassword { user: name.clone(), hash: Bytes::new() },
            false => Change::DeleteUser(name.clone()),
        });
    }
    let kept_roles: BTreeSet<&String> =
        found.users.iter().filter(|(name, _)| is_kept(name)).flat_map(|(_, user)| &user.roles).collect();
    let stays = |role: &String| wanted.roles.contains_key(role) || kept_roles.contains(role) || is_needed(role);
    let surplus = found.roles.keys().filter(|role| !stays(role));
    changes.extend(surplus.cloned().map(Change::DeleteRole));
    changes
}

fn role_changes(role: &str, wanted: &Permissions, found: Option<&Permissions>, changes: &mut Vec<Change>) {
    if found.is_none() {
        changes.push(Change::AddRole(role.to_owned()));
    }
    for (range, _) in found.into_iter().flatten().filter(|(range, kind)| wanted.get(range) != Some(kind)) {
        let (key, range_end) = range.clone();
        changes.push(Change::RevokePermission { role: role.to_owned(), key, range_end });
    }
    for (range, kind) in wanted.iter().filter(|(range, kind)| found.and_then(|found| found.get(range)) != Some(kind)) {
        let (key, range_end) = range.clone();
        let permission = Permission { perm_type: (*kind).into(), key, range_end };
        changes.push(Change::GrantPermission { role: role.to_owned(), permission });
    }
}

fn user_changes(name: &str, wanted: User, mut found: Option<&User>, changes: &mut Vec<Change>) {
    let user = || name.to_owned();
    if found.take_if(|found| found.hash.is_some() != wanted.hash.is_some()).is_some() {
        changes.push(Change::DeleteUser(user()));
    }
    if found.is_none() {
        changes.push(Change::AddUser { name: user(), no_password: wanted.hash.is_none() });
    }
    if let Some(hash) = wanted.hash.filter(|hash| found.is_none_or(|found| found.hash.as_ref() != Some(hash))) {
        changes.push(Change::SetPassword { user: user(), hash });
    }
    let roles = found.map(|found| found.roles.clone()).unwrap_or_default();
    changes.extend(roles.difference(&wanted.roles).map(|role| Change::RevokeRole { user: user(), role: role.clone() }));
    changes.extend(wanted.roles.difference(&roles).map(|role| Change::GrantRole { user: user(), role: role.clone() }));
}

/// Returns whether the changes take the role `root` from this user, or its password. A user that connects with a
/// certificate needs no password.
pub(super) fn locks_out(changes: &[Change], name: &str, password: Option<&str>) -> bool {
    changes.iter().any(|change| match change {
        Change::DeleteUser(user) => user == name,
        Change::RevokeRole { user, role } => user == name && role == ROOT,
        Change::SetPassword { user, hash } => {
            let is_rejected = |password| !bcrypt::verify(password, &String::from_utf8_lossy(hash)).unwrap_or_default();
            user == name && password.is_some_and(is_rejected)
        }
        _ => false,
    })
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddRole(role) => write!(f, "role add {role}"),
            Self::DeleteRole(role) => write!(f, "role delete {role}"),
            Self::GrantPermission { role, .. } => write!(f, "role grant-permission {role}"),
            Self::RevokePermission { role, .. } => write!(f, "role revoke-permission {role}"),
            Self::AddUser { name, .. } => write!(f, "user add {name}"),
            Self::DeleteUser(name) => write!(f, "user delete {name}"),
            Self::SetPassword { user, .. } => write!(f, "user passwd {user}"),
            Self::GrantRole { user, role } => write!(f, "user grant-role {user} {role}"),
            Self::RevokeRole { user, role } => write!(f, "user revoke-role {user} {role}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes each user's name, hash and role. Authentication is enabled.
    fn accounts(users: &[(&str, Option<&'static str>, &str)]) -> Accounts {
        let mut accounts = Accounts { state: AuthState { is_enabled: true, revision: 9 }, ..Accounts::unused() };
        for (name, hash, role) in users {
            let user = User { hash: hash.map(Bytes::from), roles: [(*role).to_owned()].into() };
            accounts.users.insert((*name).to_owned(), user);
            accounts.roles.entry((*role).to_owned()).or_default();
        }
        accounts
    }

    fn plan(wanted: &Accounts, found: &Accounts, kept: &[&str]) -> String {
        let kept: Vec<_> = kept.iter().map(|name| (*name).to_owned()).collect();
        changes(wanted, found, &kept).iter().map(Change::to_string).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn only_differences_are_changed() {
        let found = accounts(&[("a", Some("1"), "r")]);
        for (users, expected) in [
            (&[("a", Some("1"), "r")][..], ""),
            (&[("a", Some("2"), "r")], "user passwd a"),
            (&[("a", None, "r")], "user delete a, user add a, user grant-role a r"),
            (&[("a", Some("1"), "s")], "role add s, user revoke-role a r, user grant-role a s, role delete r"),
            (&[("b", Some("1"), "r")], "user add b, user passwd b, user grant-role b r, user delete a"),
        ] {
            assert_eq!(plan(&accounts(users), &found, &[]), expected);
        }
    }

    #[test]
    fn root_loses_only_its_password_and_kept_users_nothing() {
        let found = accounts(&[("root", Some("1"), "root"), ("mirror", Some("1"), "root")]);
        for wanted in [accounts(&[]), accounts(&[("root", None, "root")])] {
            assert_eq!(plan(&wanted, &found, &["mirror"]), "user passwd root");
            assert_eq!(plan(&wanted, &found, &["mirror", "root"]), "");
        }
    }

    #[test]
    fn kept_user_keeps_role_that_only_the_target_has() {
        let found = accounts(&[("app", Some("1"), "own"), ("b", Some("1"), "own")]);
        let wanted = accounts(&[("b", Some("1"), "r")]);
        assert_eq!(plan(&wanted, &found, &["app"]), "role add r, user revoke-role b own, user grant-role b r");
    }

    #[test]
    fn certificate_user_is_locked_out_by_its_deletion_but_not_by_a_password() {
        let found = accounts(&[("mirror", Some("1"), "root")]);
        let is_locked_out = |wanted| locks_out(&changes(&accounts(wanted), &found, &[]), "mirror", None);
        assert!(is_locked_out(&[("other", None, "root")]));
        assert!(!is_locked_out(&[("mirror", Some("2"), "root")]));
    }
}
