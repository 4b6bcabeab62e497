//! Diffs the declared users, roles and permissions against those in etcd.
//!
//! No user may lose access midway, so additions come first, removals second, and enabling authentication last.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_format::prefix_end;

use crate::crd::auth::{Access, Auth, AuthPermission, AuthStatus, AuthUserStatus, ROOT};
use crate::desired::user::ACCOUNT_PREFIX;
use crate::observe::members::auth::{Accounts, KeyRange, Password, Permissions, Plaintext};

/// Value of `status.auth.users[].password` for a user without a password.
pub const NO_PASSWORD: &str = "none";

/// Roles and users that the spec declares, with the passwords.
#[derive(Clone, Debug, PartialEq)]
pub struct DeclaredAccounts {
    pub roles: BTreeMap<String, Permissions>,
    /// All declared users, and `root`.
    pub users: BTreeMap<String, User>,
    /// Whether the accounts of all EtcdUsers are included.
    pub has_user_resources: bool,
    /// Whether the accounts of `spec.auth` are included.
    pub has_spec: bool,
}

impl DeclaredAccounts {
    /// Returns whether to delete an undeclared user or role. `is_known` tells whether the operator has created it.
    fn is_surplus(&self, name: &str, is_known: bool) -> bool {
        if name.starts_with(ACCOUNT_PREFIX) { self.has_user_resources } else { is_known && self.has_spec }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct User {
    pub password: Password,
    pub roles: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    AddRole { role: String },
    GrantPermission { role: String, range: KeyRange, access: Access },
    RevokePermission { role: String, range: KeyRange },
    DeleteRole { role: String },
    AddUser { user: String, password: Option<Plaintext>, source: Option<String> },
    ChangePassword { user: String, password: Plaintext, source: String },
    DeleteUser { user: String },
    GrantRole { user: String, role: String },
    RevokeRole { user: String, role: String },
    Enable,
    Disable,
}

impl Change {
    /// Returns the user or the role that this changes.
    pub fn account(&self) -> Option<&str> {
        match self {
            Self::AddRole { role: name }
            | Self::GrantPermission { role: name, .. }
            | Self::RevokePermission { role: name, .. }
            | Self::DeleteRole { role: name }
            | Self::AddUser { user: name, .. }
            | Self::ChangePassword { user: name, .. }
            | Self::DeleteUser { user: name }
            | Self::GrantRole { user: name, .. }
            | Self::RevokeRole { user: name, .. } => Some(name),
            Self::Enable | Self::Disable => None,
        }
    }

    /// Returns whether to skip this change after the members have refused another. Most go on, so that a bad password
    /// delays no revocation.
    pub fn is_blocked_by(&self, refused: &Self) -> bool {
        match (self, refused) {
            // That could lock out the refused account.
            (Self::Enable, _) => true,
            // Its error is the same as for an operator whose own user is missing, and would end the other changes.
            (Self::GrantRole { user, .. }, Self::AddUser { user: missing, .. }) => user == missing,
            _ => false,
        }
    }

    /// Returns the password that this change gives to `root`.
    pub fn root_password(&self) -> Option<&Plaintext> {
        match self {
            Self::AddUser { user, password, .. } if user == ROOT => password.as_ref(),
            Self::ChangePassword { user, password, .. } if user == ROOT => Some(password),
            _ => None,
        }
    }
}

/// Returns the Auth API calls that make etcd's users and roles match the spec.
///
/// etcd requires a `root` user. If the root Secret has no password, `root` is created with the password
/// `fallback`.
pub fn changes(wanted: &DeclaredAccounts, actual: &Accounts, known: &AuthStatus, fallback: &Plaintext) -> Vec<Change> {
    let mut changes = Vec::new();
    if !actual.roles.contains_key(ROOT) {
        changes.push(Change::AddRole { role: ROOT.to_owned() });
    }
    let mut surplus = Vec::new();
    for (role, permissions) in &wanted.roles {
        role_changes(role, permissions, actual.roles.get(role), &mut changes, &mut surplus);
    }
    for (name, user) in &wanted.users {
        user_changes(name, user, actual, known, fallback, &mut changes, &mut surplus);
    }
    let users = actual.users.keys().filter(|name| *name != ROOT && !wanted.users.contains_key(*name));
    let users = users.filter(|name| wanted.is_surplus(name, known.users.iter().any(|user| user.name == **name)));
    surplus.extend(users.map(|user| Change::DeleteUser { user: user.clone() }));
    let roles = actual.roles.keys().filter(|role| *role != ROOT && !wanted.roles.contains_key(*role));
    let roles = roles.filter(|role| wanted.is_surplus(role, known.roles.contains(role)));
    surplus.extend(roles.map(|role| Change::DeleteRole { role: role.clone() }));
    changes.extend(surplus);
    // Change root's password after the rest, because that revokes the operator's own auth token.
    changes.sort_by_key(|change| matches!(change, Change::ChangePassword { user, .. } if user == ROOT));
    if !actual.is_enabled {
        changes.push(Change::Enable);
    }
    changes
}

fn role_changes(
    role: &str,
    wanted: &Permissions,
    actual: Option<&Permissions>,
    changes: &mut Vec<Change>,
    surplus: &mut Vec<Change>,
) {
    let role = || role.to_owned();
    if actual.is_none() {
        changes.push(Change::AddRole { role: role() });
    }
    let has = |range: &KeyRange| actual.and_then(|actual| actual.get(range));
    let missing = wanted.iter().filter(|(range, access)| has(range) != Some(access));
    changes.extend(missing.map(|(range, access)| Change::GrantPermission {
        role: role(),
        range: range.clone(),
        access: *access,
    }));
    let extra = actual.into_iter().flat_map(BTreeMap::keys).filter(|range| !wanted.contains_key(*range));
    surplus.extend(extra.map(|range| Change::RevokePermission { role: role(), range: range.clone() }));
}

fn user_changes(
    name: &str,
    wanted: &User,
    accounts: &Accounts,
    known: &AuthStatus,
    fallback: &Plaintext,
    changes: &mut Vec<Change>,
    surplus: &mut Vec<Change>,
) {
    let user = || name.to_owned();
    let entry = known.users.iter().find(|entry| entry.name == name);
    let before = entry.and_then(|entry| entry.password.as_deref());
    let had_password = before.is_some_and(|before| before != NO_PASSWORD);
    let (is_same, may_change) = match &wanted.password {
        Password::None => (before == Some(NO_PASSWORD), false),
        // etcd can't add a password to a user that was created without one, so that user is created again. `root`
        // can't be deleted while authentication is on.
        Password::Given { source, .. } => (before == Some(source), had_password || name == ROOT && accounts.is_enabled),
        // Enabling authentication with an unknown root password could lock out the operator.
        Password::Missing(_) => (had_password || name != ROOT || accounts.is_enabled, false),
    };
    let add = match &wanted.password {
        Password::None => Some(Change::AddUser { user: user(), password: None, source: Some(NO_PASSWORD.to_owned()) }),
        Password::Given { text, source } => {
            Some(Change::AddUser { user: user(), password: Some(text.clone()), source: Some(source.clone()) })
        }
        Password::Missing(_) if name == ROOT => {
            Some(Change::AddUser { user: user(), password: Some(fallback.clone()), source: None })
        }
        Password::Missing(_) => None,
    };
    let none = BTreeSet::new();
    let has = match (accounts.users.get(name), add, &wanted.password) {
        (Some(has), _, _) if is_same => has,
        (Some(has), _, Password::Given { text, source }) if may_change => {
            changes.push(Change::ChangePassword { user: user(), password: text.clone(), source: source.clone() });
            has
        }
        (None, None, _) => return,
        (actual, add, _) => {
            changes.extend(actual.map(|_| Change::DeleteUser { user: user() }));
            changes.extend(add);
            &none
        }
    };
    let missing = wanted.roles.difference(has);
    changes.extend(missing.map(|role| Change::GrantRole { user: user(), role: role.clone() }));
    let extra = has.difference(&wanted.roles);
    surplus.extend(extra.map(|role| Change::RevokeRole { user: user(), role: role.clone() }));
}

/// Returns the status to write ahead of any change. It lists all users and roles that are about to be created, so that
/// the operator knows that it owns them and may delete them later.
pub fn write_ahead_status(
    known: AuthStatus,
    wanted: &DeclaredAccounts,
    root_secret: &str,
    cluster_id: String,
) -> AuthStatus {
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

/// Records an applied Auth change in the status.
pub fn record_change(status: &mut AuthStatus, change: &Change) {
    let (name, source) = match change {
        Change::AddUser { user, source, .. } => (user, source.clone()),
        Change::ChangePassword { user, source, .. } => (user, Some(source.clone())),
        Change::DeleteUser { user } => (user, None),
        Change::Disable => {
            status.enabled = false;
            return;
        }
        _ => return,
    };
    let entries = status.users.iter_mut().filter(|entry| entry.name == *name);
    entries.for_each(|entry| entry.password.clone_from(&source));
}

/// Removes undeclared users and roles from the status, after all changes were made.
pub fn prune_status(status: &mut AuthStatus, wanted: &DeclaredAccounts) {
    status.users.retain(|user| wanted.users.contains_key(&user.name) || !wanted.is_surplus(&user.name, true));
    status.roles.retain(|role| wanted.roles.contains_key(role) || !wanted.is_surplus(role, true));
}

/// Returns the roles and users that the spec declares. `password` looks up a key of a Secret.
pub fn declared_accounts(
    auth: &Auth,
    root_secret: &str,
    password: impl Fn(&str, &str) -> Password,
) -> DeclaredAccounts {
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
    DeclaredAccounts {
        roles: roles.collect(),
        users: users.chain([(ROOT.to_owned(), root)]).collect(),
        has_user_resources: false,
        has_spec: true,
    }
}

/// Returns the accounts to start from while authentication stays on against the spec. They change no other account than
/// those of EtcdUsers.
pub fn only_root() -> DeclaredAccounts {
    DeclaredAccounts {
        has_spec: false,
        ..declared_accounts(&Auth::default(), "", |_, _| Password::Missing(String::new()))
    }
}

pub(super) fn range(permission: &AuthPermission) -> KeyRange {
    let bytes = |text: &Option<String>| text.clone().unwrap_or_default().into_bytes();
    permission.prefix.as_deref().map_or_else(|| (bytes(&permission.key), bytes(&permission.range_end)), prefix_range)
}

pub(super) fn prefix_range(prefix: &str) -> KeyRange {
    match prefix.as_bytes() {
        [] => (vec![0], vec![0]),
        prefix => (prefix.to_vec(), prefix_end(prefix).into()),
    }
}

impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = |range: &KeyRange| String::from_utf8_lossy(&range.0).into_owned();
        match self {
            Self::AddRole { role } => write!(formatter, "role {role} added"),
            Self::GrantPermission { role, range, access } => {
                write!(formatter, "role {role} gained {access:?} for the range that begins at {:?}", key(range))
            }
            Self::RevokePermission { role, range } => {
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

    /// An in-memory fake of etcd's auth store.
    #[derive(Clone, Debug, Default)]
    struct FakeAuthStore {
        actual: Accounts,
        /// Password of each user. `None` if the user has no password.
        passwords: BTreeMap<String, Option<String>>,
    }

    impl FakeAuthStore {
        fn apply(&mut self, change: &Change) {
            let actual = &mut self.actual;
            match change.clone() {
                Change::AddRole { role } => {
                    assert!(actual.roles.insert(role, Permissions::new()).is_none(), "{change}")
                }
                Change::GrantPermission { role, range, access } => {
                    actual.roles.get_mut(&role).unwrap().insert(range, access);
                }
                Change::RevokePermission { role, range } => {
                    actual.roles.get_mut(&role).unwrap().remove(&range).unwrap();
                }
                Change::DeleteRole { role } => {
                    actual.roles.remove(&role).unwrap();
                    actual.users.values_mut().for_each(|roles| roles.retain(|one| *one != role));
                }
                Change::AddUser { user, password, .. } => {
                    assert!(actual.users.insert(user.clone(), BTreeSet::new()).is_none(), "{change}");
                    self.passwords.insert(user, password.map(|text| text.0));
                }
                Change::ChangePassword { user, password, .. } => {
                    // etcd accepts this request, but a user without a password stays without one.
                    let entry = self.passwords.get_mut(&user).unwrap();
                    *entry = entry.take().map(|_| password.0);
                }
                Change::DeleteUser { user } => {
                    assert!(!(actual.is_enabled && user == ROOT), "root stays while authentication is on");
                    actual.users.remove(&user).unwrap();
                }
                Change::GrantRole { user, role } => {
                    assert!(actual.roles.contains_key(&role), "{change}: there is no such role");
                    assert!(actual.users.get_mut(&user).unwrap().insert(role), "{change}");
                }
                Change::RevokeRole { user, role } => {
                    assert!(actual.users.get_mut(&user).unwrap().remove(&role), "{change}")
                }
                Change::Enable => {
                    assert!(actual.users[ROOT].contains(ROOT), "root would be locked out");
                    actual.is_enabled = true;
                }
                Change::Disable => actual.is_enabled = false,
            }
        }

        /// Applies at most `limit` changes, as if the operator then crashed. Returns the number of planned changes.
        fn reconcile(&mut self, auth: &Value, secrets: &[(&str, &str)], known: &mut AuthStatus, limit: usize) -> usize {
            let wanted = declared_accounts(&serde_json::from_value(auth.clone()).unwrap(), "a-root", |name, _| {
                let actual = secrets.iter().find(|(secret, _)| *secret == name);
                actual.map_or(Password::Missing("it is not there".to_owned()), |(name, text)| Password::Given {
                    text: Plaintext((*text).to_owned()),
                    source: format!("{name}/{text}"),
                })
            });
            let mut status = write_ahead_status(known.clone(), &wanted, "a-root", "1".to_owned());
            let changes = changes(&wanted, &self.actual, &status, &Plaintext("spare".to_owned()));
            for change in changes.iter().take(limit) {
                self.apply(change);
                record_change(&mut status, change);
            }
            if changes.len() <= limit {
                prune_status(&mut status, &wanted);
            }
            *known = status;
            changes.len()
        }

        fn converge(&mut self, auth: &Value, secrets: &[(&str, &str)], known: &mut AuthStatus) {
            self.reconcile(auth, secrets, known, usize::MAX);
            assert_eq!(self.reconcile(auth, secrets, known, usize::MAX), 0, "{self:#?}");
        }

        fn permissions(&self, role: &str) -> Vec<(String, String, Access)> {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            self.actual.roles[role].iter().map(|((key, end), access)| (text(key), text(end), *access)).collect()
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
        let (mut sim, mut known) = (FakeAuthStore::default(), AuthStatus::default());
        sim.converge(&declared(), &SECRETS, &mut known);
        let text = str::to_owned;
        let wanted = vec![(text("app/"), text("app0"), Access::Read), (text("lock"), text(""), Access::Write)];
        assert_eq!(sim.permissions("reader"), wanted);
        assert_eq!(sim.actual.users["robot"], BTreeSet::from([text("reader"), text(ROOT)]));
        assert_eq!((sim.passwords["app"].as_deref(), sim.passwords["robot"].as_deref()), (Some("p"), None));
        assert!(sim.actual.is_enabled);
        assert_eq!(known.users.iter().map(|user| user.name.as_str()).collect::<Vec<_>>(), ["app", "robot", "root"]);
    }

    #[test]
    fn interrupted_auth_sync_completes_in_next_reconcile() {
        let all = FakeAuthStore::default().reconcile(&declared(), &SECRETS, &mut AuthStatus::default(), 0);
        assert!(all > 8, "{all}");
        for limit in 0..all {
            for loses_status in [true, false] {
                let (mut sim, mut known) = (FakeAuthStore::default(), AuthStatus::default());
                sim.reconcile(&declared(), &SECRETS, &mut known, limit);
                if loses_status {
                    // The operator stopped before it could record its changes.
                    known.users.iter_mut().for_each(|user| user.password = None);
                }
                sim.converge(&declared(), &SECRETS, &mut known);
                assert_eq!(sim.passwords["app"].as_deref(), Some("p"), "{limit}");
                sim.converge(&json!({"enabled": true}), &SECRETS, &mut known);
                assert_eq!(sim.actual.users.keys().collect::<Vec<_>>(), [ROOT], "{limit}");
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
        for (what, auth, secrets, is_applied) in [
            (
                "a narrower role",
                &narrow,
                SECRETS,
                (|sim| sim.permissions("reader").len() == 1) as fn(&FakeAuthStore) -> bool,
            ),
            ("nobody else", &without, SECRETS, |sim| sim.actual.users.len() == 1 && sim.actual.roles.len() == 1),
            ("another password", &declared(), [("a-root", "r2"), ("app", "p2")], |sim| {
                (sim.passwords["app"].as_deref(), sim.passwords[ROOT].as_deref()) == (Some("p2"), Some("r2"))
            }),
            ("no password any more", &by_certificate, SECRETS, |sim| sim.passwords["app"].is_none()),
            ("a password at last", &by_password, SECRETS, |sim| sim.passwords["robot"].as_deref() == Some("p")),
        ] {
            let (mut sim, mut known) = (FakeAuthStore::default(), AuthStatus::default());
            sim.converge(&declared(), &SECRETS, &mut known);
            sim.converge(auth, &secrets, &mut known);
            assert!(is_applied(&sim), "{what}: {sim:#?}");
        }
    }

    #[test]
    fn manual_changes_are_reverted_but_unmanaged_users_stay() {
        let (mut sim, mut known) = (FakeAuthStore::default(), AuthStatus::default());
        sim.converge(&declared(), &SECRETS, &mut known);
        sim.actual.is_enabled = false;
        sim.actual.users.remove("robot");
        sim.actual.users.get_mut("app").unwrap().insert("theirs".to_owned());
        sim.actual.roles.get_mut("reader").unwrap().insert((vec![0], vec![0]), Access::ReadWrite);
        sim.actual.roles.insert("theirs".to_owned(), Permissions::new());
        sim.actual.users.insert("somebody".to_owned(), BTreeSet::new());
        sim.converge(&declared(), &SECRETS, &mut known);
        assert!(sim.actual.is_enabled && sim.actual.users.contains_key("robot"));
        assert_eq!((sim.permissions("reader").len(), sim.actual.users["app"].len()), (2, 1));
        sim.converge(&json!({"enabled": true}), &SECRETS, &mut known);
        assert!(sim.actual.users.contains_key("somebody") && sim.actual.roles.contains_key("theirs"));
    }

    #[test]
    fn missing_password_secret_does_not_block_creation_of_other_users() {
        let (mut sim, mut known) = (FakeAuthStore::default(), AuthStatus::default());
        sim.converge(&declared(), &[], &mut known);
        assert!(
            sim.actual.is_enabled && !sim.actual.users.contains_key("app") && sim.actual.users.contains_key("robot")
        );
        assert_eq!(sim.passwords[ROOT].as_deref(), Some("spare"));
        sim.converge(&declared(), &SECRETS, &mut known);
        assert_eq!((sim.passwords[ROOT].as_deref(), sim.passwords["app"].as_deref()), (Some("r"), Some("p")));
        // If the Secrets disappear later, the passwords stay.
        sim.converge(&declared(), &[], &mut known);
        assert_eq!(sim.passwords["app"].as_deref(), Some("p"));
    }

    #[test]
    fn passwords_are_reset_from_secrets_after_restore() {
        let (mut sim, mut known) = (FakeAuthStore::default(), AuthStatus::default());
        sim.converge(&declared(), &SECRETS, &mut known);
        sim.passwords = sim.passwords.keys().map(|user| (user.clone(), Some("old".to_owned()))).collect();
        known.cluster_id = Some("2".to_owned());
        sim.converge(&declared(), &SECRETS, &mut known);
        let passwords: Vec<_> = sim.passwords.iter().map(|(user, text)| (user.as_str(), text.as_deref())).collect();
        assert_eq!(passwords, [("app", Some("p")), ("robot", None), (ROOT, Some("r"))]);
    }

    #[test]
    fn root_password_changes_last_because_it_revokes_operator_token() {
        let (mut sim, mut known) = (FakeAuthStore::default(), AuthStatus::default());
        sim.converge(&declared(), &SECRETS, &mut known);
        let (auth, secrets) = (json!({"enabled": true, "users": [{"name": "zoe"}]}), [("a-root", "r2")]);
        let all = sim.reconcile(&auth, &secrets, &mut known, 0);
        sim.reconcile(&auth, &secrets, &mut known, all - 1);
        assert_eq!(sim.passwords[ROOT].as_deref(), Some("r"));
        assert_eq!(sim.reconcile(&auth, &secrets, &mut known, usize::MAX), 1);
        assert_eq!(sim.passwords[ROOT].as_deref(), Some("r2"));
    }

    #[test]
    fn existing_root_gets_known_password_before_auth_is_enabled() {
        for existing in [None, Some(Plaintext("unknown".to_owned()))] {
            for (secrets, expected) in [(&SECRETS[..], "r"), (&[], "spare")] {
                let mut sim = FakeAuthStore::default();
                sim.apply(&Change::AddUser { user: ROOT.to_owned(), password: existing.clone(), source: None });
                sim.converge(&declared(), secrets, &mut AuthStatus::default());
                assert_eq!((sim.actual.is_enabled, sim.passwords[ROOT].as_deref()), (true, Some(expected)));
            }
        }
    }

    #[test]
    fn only_accounts_of_etcdusers_change_while_auth_stays_on_against_the_spec() {
        let (mut sim, mut known) = (FakeAuthStore::default(), AuthStatus::default());
        sim.converge(&declared(), &SECRETS, &mut known);
        let (before, user) = (known.clone(), "etcduser/a/b/c".to_owned());
        sim.apply(&Change::AddUser { user: user.clone(), password: None, source: None });
        let wanted = DeclaredAccounts { has_user_resources: true, ..only_root() };
        assert_eq!(changes(&wanted, &sim.actual, &known, &Plaintext(String::new())), [Change::DeleteUser { user }]);
        prune_status(&mut known, &wanted);
        assert_eq!(known, before);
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
        let wanted = declared_accounts(&serde_json::from_value(twice).unwrap(), "s", |_, _| Password::None);
        assert_eq!(wanted.roles["r"].values().collect::<Vec<_>>(), [&Access::ReadWrite]);
    }

    #[test]
    fn change_formatting_redacts_password() {
        let change =
            Change::AddUser { user: "app".to_owned(), password: Some(Plaintext("secret".to_owned())), source: None };
        assert!(!format!("{change} {change:?}").contains("secret"));
    }

    #[test]
    fn refusal_blocks_only_enabling_and_grants_to_a_user_that_does_not_exist() {
        let (user, role, password) = (|| "app".to_owned(), || "app".to_owned(), Plaintext(String::new()));
        let later =
            [Change::GrantRole { user: user(), role: role() }, Change::DeleteRole { role: role() }, Change::Enable];
        for (refused, expected) in [
            (Change::AddUser { user: user(), password: None, source: None }, [true, false, true]),
            (Change::ChangePassword { user: user(), password, source: String::new() }, [false, false, true]),
        ] {
            assert_eq!(later.each_ref().map(|change| change.is_blocked_by(&refused)), expected, "{refused}");
        }
    }

    #[test]
    fn account_without_its_resource_is_deleted_only_if_the_resources_are_known() {
        let mut wanted = declared_accounts(&Auth::default(), "root", |_, _| Password::Missing(String::new()));
        let users = ["etcduser/a/b/c", "manual"].map(|name| (name.to_owned(), BTreeSet::new()));
        let actual = Accounts { is_enabled: true, users: users.into(), ..Accounts::default() };
        for (has_user_resources, expected) in [(false, vec![]), (true, vec!["user etcduser/a/b/c deleted"])] {
            wanted.has_user_resources = has_user_resources;
            let all = changes(&wanted, &actual, &AuthStatus::default(), &Plaintext(String::new()));
            let deletions = all.iter().filter(|change| matches!(change, Change::DeleteUser { .. }));
            assert_eq!(deletions.map(Change::to_string).collect::<Vec<_>>(), expected);
        }
    }
}
