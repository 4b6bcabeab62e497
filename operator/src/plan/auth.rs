//! Diffs the declared users, roles and permissions against those in etcd.
//!
//! No user may lose access midway, so additions come first, removals second, and enabling authentication last.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_format::prefix_end;

use crate::crd::auth::{Access, Auth, AuthPermission, AuthStatus, AuthUserStatus, ROOT};
use crate::observe::members::auth::{Accounts, Password, Permissions, Range, Text};

/// Entry in the status for a user without a password.
pub const NO_PASSWORD: &str = "none";

/// Roles and users that the spec declares, with the passwords.
#[derive(Clone, Debug, PartialEq)]
pub struct DeclaredAccounts {
    pub roles: BTreeMap<String, Permissions>,
    /// All declared users, and `root`.
    pub users: BTreeMap<String, User>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct User {
    pub password: Password,
    pub roles: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    AddRole { role: String },
    Allow { role: String, range: Range, access: Access },
    Disallow { role: String, range: Range },
    DeleteRole { role: String },
    AddUser { user: String, password: Option<Text>, from: Option<String> },
    ChangePassword { user: String, password: Text, from: String },
    DeleteUser { user: String },
    GrantRole { user: String, role: String },
    RevokeRole { user: String, role: String },
    Enable,
    Disable,
}

/// Returns the changes that are needed. `spare` is a random password for `root` if its Secret has no password: etcd requires that `root`
/// exists, but no client should be able to log in as `root` then.
pub fn changes(wanted: &DeclaredAccounts, found: &Accounts, known: &AuthStatus, spare: &Text) -> Vec<Change> {
    let mut changes = Vec::new();
    if !found.roles.contains_key(ROOT) {
        changes.push(Change::AddRole { role: ROOT.to_owned() });
    }
    let mut surplus = Vec::new();
    for (role, permissions) in &wanted.roles {
        role_changes(role, permissions, found.roles.get(role), &mut changes, &mut surplus);
    }
    for (name, user) in &wanted.users {
        user_changes(name, user, found.users.get(name), known, spare, &mut changes, &mut surplus);
    }
    let undeclared = known.users.iter().map(|user| &user.name).filter(|name| !wanted.users.contains_key(*name));
    let users = undeclared.filter(|name| found.users.contains_key(*name) && *name != ROOT);
    surplus.extend(users.map(|user| Change::DeleteUser { user: user.clone() }));
    let undeclared = known.roles.iter().filter(|role| !wanted.roles.contains_key(*role));
    let roles = undeclared.filter(|role| found.roles.contains_key(*role) && *role != ROOT);
    surplus.extend(roles.map(|role| Change::DeleteRole { role: role.clone() }));
    changes.extend(surplus);
    if !found.is_enabled {
        changes.push(Change::Enable);
    }
    changes
}

fn role_changes(
    role: &str,
    wanted: &Permissions,
    found: Option<&Permissions>,
    changes: &mut Vec<Change>,
    surplus: &mut Vec<Change>,
) {
    let role = || role.to_owned();
    if found.is_none() {
        changes.push(Change::AddRole { role: role() });
    }
    let has = |range: &Range| found.and_then(|found| found.get(range));
    let missing = wanted.iter().filter(|(range, access)| has(range) != Some(access));
    changes.extend(missing.map(|(range, access)| Change::Allow {
        role: role(),
        range: range.clone(),
        access: *access,
    }));
    let left = found.into_iter().flat_map(BTreeMap::keys).filter(|range| !wanted.contains_key(*range));
    surplus.extend(left.map(|range| Change::Disallow { role: role(), range: range.clone() }));
}

fn user_changes(
    name: &str,
    wanted: &User,
    found: Option<&BTreeSet<String>>,
    known: &AuthStatus,
    spare: &Text,
    changes: &mut Vec<Change>,
    surplus: &mut Vec<Change>,
) {
    let user = || name.to_owned();
    let entry = known.users.iter().find(|entry| entry.name == name);
    let before = entry.and_then(|entry| entry.password.as_deref());
    let had_password = before.is_some_and(|before| before != NO_PASSWORD);
    let (is_same, may_change) = match &wanted.password {
        Password::None => (before == Some(NO_PASSWORD), false),
        // etcd can't add a password to a user that was created without one, so that user is created again. `root` always has a password,
        // and can't be deleted.
        Password::Given { from, .. } => (before == Some(from), had_password || name == ROOT),
        Password::Missing(_) => (true, false),
    };
    let add = match &wanted.password {
        Password::None => Some(Change::AddUser { user: user(), password: None, from: Some(NO_PASSWORD.to_owned()) }),
        Password::Given { text, from } => {
            Some(Change::AddUser { user: user(), password: Some(text.clone()), from: Some(from.clone()) })
        }
        Password::Missing(_) if name == ROOT => {
            Some(Change::AddUser { user: user(), password: Some(spare.clone()), from: None })
        }
        Password::Missing(_) => None,
    };
    let none = BTreeSet::new();
    let has = match (found, add, &wanted.password) {
        (Some(has), _, _) if is_same => has,
        (Some(has), _, Password::Given { text, from }) if may_change => {
            changes.push(Change::ChangePassword { user: user(), password: text.clone(), from: from.clone() });
            has
        }
        (None, None, _) => return,
        (found, add, _) => {
            changes.extend(found.map(|_| Change::DeleteUser { user: user() }));
            changes.extend(add);
            &none
        }
    };
    let missing = wanted.roles.difference(has);
    changes.extend(missing.map(|role| Change::GrantRole { user: user(), role: role.clone() }));
    let left = has.difference(&wanted.roles);
    surplus.extend(left.map(|role| Change::RevokeRole { user: user(), role: role.clone() }));
}

/// Returns the status to write ahead of any change. It lists all users and roles that are about to be created, so that
/// the operator knows that it owns them and may delete them later.
pub fn intend(known: AuthStatus, wanted: &DeclaredAccounts, root_secret: &str, cluster_id: String) -> AuthStatus {
    let is_same = known.cluster_id.as_ref() == Some(&cluster_id);
    let mut users = known.users;
    if !is_same {
        users.iter_mut().for_each(|user| user.password = None);
    }
    let is_new = |name: &&String| !users.iter().any(|user| user.name == **name);
    let new: Vec<_> = wanted.users.keys().filter(is_new).cloned().collect();
    users.extend(new.into_iter().map(|name| AuthUserStatus { name, password: None }));
    users.sort_by(|one, other| one.name.cmp(&other.name));
    let roles: BTreeSet<String> = known.roles.into_iter().chain(wanted.roles.keys().cloned()).collect();
    AuthStatus {
        enabled: true,
        root_secret: Some(root_secret.to_owned()),
        cluster_id: Some(cluster_id),
        roles: roles.into_iter().collect(),
        users,
    }
}

/// Updates the status after a change.
pub fn note(status: &mut AuthStatus, change: &Change) {
    let (name, from) = match change {
        Change::AddUser { user, from, .. } => (user, from.clone()),
        Change::ChangePassword { user, from, .. } => (user, Some(from.clone())),
        Change::DeleteUser { user } => (user, None),
        Change::Disable => {
            status.enabled = false;
            return;
        }
        _ => return,
    };
    let entries = status.users.iter_mut().filter(|entry| entry.name == *name);
    entries.for_each(|entry| entry.password.clone_from(&from));
}

/// Removes undeclared users and roles from the status, after all changes were made.
pub fn settle(status: &mut AuthStatus, wanted: &DeclaredAccounts) {
    status.users.retain(|user| wanted.users.contains_key(&user.name));
    status.roles.retain(|role| wanted.roles.contains_key(role));
}

/// Returns the roles and users that the spec declares. `password` looks up a key of a Secret.
pub fn wanted(auth: &Auth, root_secret: &str, password: impl Fn(&str, &str) -> Password) -> DeclaredAccounts {
    let roles = auth.roles.iter().map(|role| {
        let mut permissions = Permissions::new();
        for permission in &role.permissions {
            let access = permissions.entry(range(permission)).or_insert(permission.access);
            *access = if *access == permission.access { *access } else { Access::ReadWrite };
        }
        (role.name.clone(), permissions)
    });
    let users = auth.users.iter().map(|user| {
        let password = user.password_secret.as_ref().map(|secret| password(&secret.name, &secret.key));
        let roles = user.roles.iter().cloned().collect();
        (user.name.clone(), User { password: password.unwrap_or(Password::None), roles })
    });
    let root =
        User { password: password(root_secret, crate::crd::auth::PASSWORD), roles: BTreeSet::from([ROOT.to_owned()]) };
    DeclaredAccounts { roles: roles.collect(), users: users.chain([(ROOT.to_owned(), root)]).collect() }
}

fn range(permission: &AuthPermission) -> Range {
    let bytes = |text: &Option<String>| text.clone().unwrap_or_default().into_bytes();
    match &permission.prefix {
        Some(prefix) if prefix.is_empty() => (vec![0], vec![0]),
        Some(prefix) => (prefix.clone().into_bytes(), prefix_end(prefix.as_bytes()).into()),
        None => (bytes(&permission.key), bytes(&permission.range_end)),
    }
}

impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = |range: &Range| String::from_utf8_lossy(&range.0).into_owned();
        match self {
            Self::AddRole { role } => write!(formatter, "role {role} added"),
            Self::Allow { role, range, access } => {
                write!(formatter, "role {role} gained {access:?} for the range that begins at {:?}", key(range))
            }
            Self::Disallow { role, range } => {
                write!(formatter, "role {role} lost its permission for the range that begins at {:?}", key(range))
            }
            Self::DeleteRole { role } => write!(formatter, "role {role} deleted"),
            Self::AddUser { user, .. } => write!(formatter, "user {user} added"),
            Self::ChangePassword { user, .. } => write!(formatter, "password of user {user} changed"),
            Self::DeleteUser { user } => write!(formatter, "user {user} deleted"),
            Self::GrantRole { user, role } => write!(formatter, "role {role} granted to user {user}"),
            Self::RevokeRole { user, role } => write!(formatter, "role {role} revoked from user {user}"),
            Self::Enable => write!(formatter, "authentication enabled"),
            Self::Disable => write!(formatter, "authentication disabled"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Simulated users and roles of the members.
    #[derive(Clone, Debug, Default)]
    struct Sim {
        found: Accounts,
        /// Password of each user. `None` if the user has no password.
        passwords: BTreeMap<String, Option<String>>,
    }

    impl Sim {
        fn take(&mut self, change: &Change) {
            let found = &mut self.found;
            match change.clone() {
                Change::AddRole { role } => assert!(found.roles.insert(role, Permissions::new()).is_none(), "{change}"),
                Change::Allow { role, range, access } => {
                    found.roles.get_mut(&role).unwrap().insert(range, access);
                }
                Change::Disallow { role, range } => drop(found.roles.get_mut(&role).unwrap().remove(&range).unwrap()),
                Change::DeleteRole { role } => {
                    found.roles.remove(&role).unwrap();
                    found.users.values_mut().for_each(|roles| roles.retain(|one| *one != role));
                }
                Change::AddUser { user, password, .. } => {
                    assert!(found.users.insert(user.clone(), BTreeSet::new()).is_none(), "{change}");
                    self.passwords.insert(user, password.map(|text| text.0));
                }
                Change::ChangePassword { user, password, .. } => {
                    // etcd accepts this request, but a user without a password stays without one.
                    let entry = self.passwords.get_mut(&user).unwrap();
                    *entry = entry.take().map(|_| password.0);
                }
                Change::DeleteUser { user } => {
                    assert!(!(found.is_enabled && user == ROOT), "root stays while authentication is on");
                    found.users.remove(&user).unwrap();
                }
                Change::GrantRole { user, role } => {
                    assert!(found.roles.contains_key(&role), "{change}: there is no such role");
                    assert!(found.users.get_mut(&user).unwrap().insert(role), "{change}");
                }
                Change::RevokeRole { user, role } => {
                    assert!(found.users.get_mut(&user).unwrap().remove(&role), "{change}")
                }
                Change::Enable => {
                    assert!(found.users[ROOT].contains(ROOT), "root would be locked out");
                    found.is_enabled = true;
                }
                Change::Disable => found.is_enabled = false,
            }
        }

        /// Applies at most `limit` changes, as if the operator then crashed. Returns the number of planned changes.
        fn look(&mut self, auth: &Value, secrets: &[(&str, &str)], known: &mut AuthStatus, limit: usize) -> usize {
            let wanted = wanted(&serde_json::from_value(auth.clone()).unwrap(), "a-root", |name, _| {
                let found = secrets.iter().find(|(secret, _)| *secret == name);
                found.map_or(Password::Missing("it is not there".to_owned()), |(name, text)| Password::Given {
                    text: Text((*text).to_owned()),
                    from: format!("{name}/{text}"),
                })
            });
            let mut status = intend(known.clone(), &wanted, "a-root", "1".to_owned());
            let changes = changes(&wanted, &self.found, &status, &Text("spare".to_owned()));
            for change in changes.iter().take(limit) {
                self.take(change);
                note(&mut status, change);
            }
            if changes.len() <= limit {
                settle(&mut status, &wanted);
            }
            *known = status;
            changes.len()
        }

        fn settle(&mut self, auth: &Value, secrets: &[(&str, &str)], known: &mut AuthStatus) {
            self.look(auth, secrets, known, usize::MAX);
            assert_eq!(self.look(auth, secrets, known, usize::MAX), 0, "{self:#?}");
        }

        fn may(&self, role: &str) -> Vec<(String, String, Access)> {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            self.found.roles[role].iter().map(|((key, end), access)| (text(key), text(end), *access)).collect()
        }
    }

    const SECRETS: [(&str, &str); 2] = [("a-root", "r"), ("app", "p")];

    fn declared() -> Value {
        json!({
            "enabled": true,
            "roles": [{"name": "reader", "permissions": [{"access": "Read", "prefix": "app/"}, {"access": "Write", "key": "lock"}]}],
            "users": [
                {"name": "app", "passwordSecret": {"name": "app"}, "roles": ["reader"]},
                {"name": "robot", "roles": ["reader", "root"]},
            ],
        })
    }

    #[test]
    fn users_and_roles_are_created_before_auth_is_enabled() {
        let (mut sim, mut known) = (Sim::default(), AuthStatus::default());
        sim.settle(&declared(), &SECRETS, &mut known);
        let text = str::to_owned;
        let wanted = vec![(text("app/"), text("app0"), Access::Read), (text("lock"), text(""), Access::Write)];
        assert_eq!(sim.may("reader"), wanted);
        assert_eq!(sim.found.users["robot"], BTreeSet::from([text("reader"), text(ROOT)]));
        assert_eq!((sim.passwords["app"].as_deref(), sim.passwords["robot"].as_deref()), (Some("p"), None));
        assert!(sim.found.is_enabled);
        assert_eq!(known.users.iter().map(|user| user.name.as_str()).collect::<Vec<_>>(), ["app", "robot", "root"]);
    }

    #[test]
    fn interrupted_auth_sync_completes_in_next_reconcile() {
        let all = Sim::default().look(&declared(), &SECRETS, &mut AuthStatus::default(), 0);
        assert!(all > 8, "{all}");
        for limit in 0..all {
            for forgets in [true, false] {
                let (mut sim, mut known) = (Sim::default(), AuthStatus::default());
                sim.look(&declared(), &SECRETS, &mut known, limit);
                if forgets {
                    // The operator stopped before it could record its changes.
                    known.users.iter_mut().for_each(|user| user.password = None);
                }
                sim.settle(&declared(), &SECRETS, &mut known);
                assert_eq!(sim.passwords["app"].as_deref(), Some("p"), "{limit}");
                sim.settle(&json!({"enabled": true}), &SECRETS, &mut known);
                assert_eq!(sim.found.users.keys().collect::<Vec<_>>(), [ROOT], "{limit}");
            }
        }
    }

    #[test]
    fn spec_changes_are_applied_to_users_and_roles() {
        let mut narrow = declared();
        narrow["roles"][0]["permissions"] = json!([{"access": "Read", "key": "app/a"}]);
        let mut without = declared();
        without["users"] = json!([]);
        without["roles"] = json!([]);
        let mut by_certificate = declared();
        by_certificate["users"][0]["passwordSecret"] = Value::Null;
        let mut by_password = declared();
        by_password["users"][1]["passwordSecret"] = json!({"name": "app"});
        for (what, auth, secrets, is_so) in [
            ("a narrower role", &narrow, SECRETS, (|sim| sim.may("reader").len() == 1) as fn(&Sim) -> bool),
            ("nobody else", &without, SECRETS, |sim| sim.found.users.len() == 1 && sim.found.roles.len() == 1),
            ("another password", &declared(), [("a-root", "r2"), ("app", "p2")], |sim| {
                (sim.passwords["app"].as_deref(), sim.passwords[ROOT].as_deref()) == (Some("p2"), Some("r2"))
            }),
            ("no password any more", &by_certificate, SECRETS, |sim| sim.passwords["app"].is_none()),
            ("a password at last", &by_password, SECRETS, |sim| sim.passwords["robot"].as_deref() == Some("p")),
        ] {
            let (mut sim, mut known) = (Sim::default(), AuthStatus::default());
            sim.settle(&declared(), &SECRETS, &mut known);
            sim.settle(auth, &secrets, &mut known);
            assert!(is_so(&sim), "{what}: {sim:#?}");
        }
    }

    #[test]
    fn manual_changes_are_reverted_but_unmanaged_users_stay() {
        let (mut sim, mut known) = (Sim::default(), AuthStatus::default());
        sim.settle(&declared(), &SECRETS, &mut known);
        sim.found.is_enabled = false;
        sim.found.users.remove("robot");
        sim.found.users.get_mut("app").unwrap().insert("theirs".to_owned());
        sim.found.roles.get_mut("reader").unwrap().insert((vec![0], vec![0]), Access::ReadWrite);
        sim.found.roles.insert("theirs".to_owned(), Permissions::new());
        sim.found.users.insert("somebody".to_owned(), BTreeSet::new());
        sim.settle(&declared(), &SECRETS, &mut known);
        assert!(sim.found.is_enabled && sim.found.users.contains_key("robot"));
        assert_eq!((sim.may("reader").len(), sim.found.users["app"].len()), (2, 1));
        sim.settle(&json!({"enabled": true}), &SECRETS, &mut known);
        assert!(sim.found.users.contains_key("somebody") && sim.found.roles.contains_key("theirs"));
    }

    #[test]
    fn missing_secret_delays_only_its_user_and_never_root() {
        let (mut sim, mut known) = (Sim::default(), AuthStatus::default());
        sim.settle(&declared(), &[], &mut known);
        assert!(sim.found.is_enabled && !sim.found.users.contains_key("app") && sim.found.users.contains_key("robot"));
        assert_eq!(sim.passwords[ROOT].as_deref(), Some("spare"));
        sim.settle(&declared(), &SECRETS, &mut known);
        assert_eq!((sim.passwords[ROOT].as_deref(), sim.passwords["app"].as_deref()), (Some("r"), Some("p")));
        // If the Secrets disappear later, the passwords stay.
        sim.settle(&declared(), &[], &mut known);
        assert_eq!(sim.passwords["app"].as_deref(), Some("p"));
    }

    #[test]
    fn passwords_are_reset_from_secrets_after_restore() {
        let (mut sim, mut known) = (Sim::default(), AuthStatus::default());
        sim.settle(&declared(), &SECRETS, &mut known);
        sim.passwords = sim.passwords.keys().map(|user| (user.clone(), Some("old".to_owned()))).collect();
        known.cluster_id = Some("2".to_owned());
        sim.settle(&declared(), &SECRETS, &mut known);
        let passwords: Vec<_> = sim.passwords.iter().map(|(user, text)| (user.as_str(), text.as_deref())).collect();
        assert_eq!(passwords, [("app", Some("p")), ("robot", None), (ROOT, Some("r"))]);
    }

    #[test]
    fn permission_ranges_match_etcdctl() {
        for (permission, wanted) in [
            (json!({"key": "a"}), (b"a".to_vec(), vec![])),
            (json!({"key": "a", "rangeEnd": "c"}), (b"a".to_vec(), b"c".to_vec())),
            (json!({"prefix": "a/"}), (b"a/".to_vec(), b"a0".to_vec())),
            (json!({"prefix": "ä"}), ("ä".into(), vec![0xc3, 0xa5])),
            (json!({"prefix": ""}), (vec![0], vec![0])),
        ] {
            let mut permission = permission;
            permission["access"] = json!("Read");
            assert_eq!(range(&serde_json::from_value(permission.clone()).unwrap()), wanted, "{permission}");
        }
        let twice = json!({"roles": [{"name": "r", "permissions": [{"access": "Read", "key": "a"}, {"access": "Write", "key": "a"}]}]});
        let wanted = wanted(&serde_json::from_value(twice).unwrap(), "s", |_, _| Password::None);
        assert_eq!(wanted.roles["r"].values().collect::<Vec<_>>(), [&Access::ReadWrite]);
    }

    #[test]
    fn change_formatting_redacts_password() {
        let change = Change::AddUser { user: "app".to_owned(), password: Some(Text("secret".to_owned())), from: None };
        assert!(!format!("{change} {change:?}").contains("secret"));
    }
}
