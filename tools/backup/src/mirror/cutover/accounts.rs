//! Compares the users and roles of source and target at the cut-over.
//!
//! The target has those of the source's snapshot. Later changes can't be replicated, because no watch delivers them and
//! the Auth API never returns a password hash. A changed password shows only in the auth revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_proto::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleListRequest, AuthStatusRequest, AuthUserGetRequest, AuthUserListRequest,
};
use tonic::Code;

use crate::mirror::error::Error;
use crate::mirror::member::{CONCURRENT_RPCS_MAX, Member};

/// Maximum number of differences that a warning names. It must fit in the status of an EtcdCluster.
const DIFFERENCES_MAX: usize = 20;
/// Auth revision of a cluster that never had users or roles.
const INITIAL_REVISION: u64 = 1;

/// A permission's key, range end and type.
type Permission = (Bytes, Bytes, i32);

#[derive(Clone, Debug, Default)]
struct Accounts {
    /// `None` for etcd 3.4, which lacks the AuthStatus RPC.
    status: Option<AuthStatus>,
    /// The roles of each user.
    users: BTreeMap<String, BTreeSet<String>>,
    roles: BTreeMap<String, BTreeSet<Permission>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AuthStatus {
    is_enabled: bool,
    revision: u64,
}

/// Returns a warning if the target may lack changes to the source's users, roles or passwords.
pub(super) async fn compare(source: &Member, target: &Member) -> Result<Option<String>, Error> {
    let (source, target) = tokio::try_join!(read(source), read(target))?;
    Ok(warning(&source, &target))
}

/// Returns the warning for a mirror that has restarted since the cut-over, if the target has users.
pub(super) async fn lost_comparison(target: &Member) -> Result<Option<String>, Error> {
    let warning = "the mirror has restarted since it compared users and roles: if they or their passwords have changed \
                   in the source since the copy, repeat that in the target";
    Ok((!user_names(target).await?.is_empty()).then(|| warning.to_owned()))
}

fn warning(source: &Accounts, target: &Accounts) -> Option<String> {
    let is_unused = source.status.is_none_or(|status| status.revision <= INITIAL_REVISION);
    if is_unused && source.users.is_empty() && source.roles.is_empty() {
        return None;
    }
    let statuses = source.status.zip(target.status);
    let mut found = Vec::new();
    if let Some((source, _)) = statuses.filter(|(source, target)| source.is_enabled != target.is_enabled) {
        let side = if source.is_enabled { "source" } else { "target" };
        found.push(format!("authentication is enabled only in the {side}"));
    }
    found.extend(differences("user", "roles", &source.users, &target.users));
    found.extend(differences("role", "permissions", &source.roles, &target.roles));
    if found.len() > DIFFERENCES_MAX {
        let omitted = found.split_off(DIFFERENCES_MAX).len();
        found.push(format!("{omitted} more differ"));
    }
    let passwords = match statuses {
        _ if !found.is_empty() => "passwords may differ too",
        Some((source, target)) if source == target => return None,
        Some(_) => "the auth revisions differ, so a password has probably changed",
        None => "etcd 3.4 doesn't show whether a password has changed",
    };
    found.push(passwords.to_owned());
    Some(format!("repeat the source's changes to users and roles since the copy in the target: {}", found.join("; ")))
}

fn differences<T: PartialEq>(
    kind: &str,
    contents: &str,
    source: &BTreeMap<String, T>,
    target: &BTreeMap<String, T>,
) -> Vec<String> {
    let names: BTreeSet<&String> = source.keys().chain(target.keys()).collect();
    let describe = |name: &String| match (source.get(name), target.get(name)) {
        (_, None) => Some(format!("{kind} {name:?} exists only in the source")),
        (None, _) => Some(format!("{kind} {name:?} exists only in the target")),
        (source, target) => (source != target).then(|| format!("{kind} {name:?} has other {contents}")),
    };
    names.into_iter().filter_map(describe).collect()
}

async fn read(member: &Member) -> Result<Accounts, Error> {
    let users = stream::iter(user_names(member).await?).map(|name| read_user(member, name));
    let users = users.buffered(CONCURRENT_RPCS_MAX).try_collect().await?;
    let list = member.call(AuthRoleListRequest {}).await?;
    let roles = stream::iter(list.roles).map(|name| read_role(member, name));
    let roles = roles.buffered(CONCURRENT_RPCS_MAX).try_collect().await?;
    // Read the auth revision last, so that it covers changes during the other reads.
    let status = match member.call(AuthStatusRequest {}).await {
        Ok(response) => Some(AuthStatus { is_enabled: response.enabled, revision: response.auth_revision }),
        Err(Error::Rpc { status, .. }) if status.code() == Code::Unimplemented => None,
        Err(error) => return Err(error),
    };
    Ok(Accounts { status, users, roles })
}

async fn user_names(member: &Member) -> Result<Vec<String>, Error> {
    Ok(member.call(AuthUserListRequest {}).await?.users)
}

async fn read_user(member: &Member, name: String) -> Result<(String, BTreeSet<String>), Error> {
    let roles = member.call(AuthUserGetRequest { name: name.clone() }).await?.roles;
    Ok((name, roles.into_iter().collect()))
}

async fn read_role(member: &Member, name: String) -> Result<(String, BTreeSet<Permission>), Error> {
    // The role root may do everything, but only newer releases of etcd report that as a permission.
    if name == "root" {
        return Ok((name, BTreeSet::new()));
    }
    let permissions = member.call(AuthRoleGetRequest { role: name.clone() }).await?.perm.into_iter();
    Ok((name, permissions.map(|permission| (permission.key, permission.range_end, permission.perm_type)).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(is_enabled: bool, revision: u64) -> Option<AuthStatus> {
        Some(AuthStatus { is_enabled, revision })
    }

    fn copy() -> Accounts {
        Accounts {
            status: status(true, 7),
            users: [("app".to_owned(), ["reader".to_owned()].into())].into(),
            roles: [("reader".to_owned(), [("a".into(), "b".into(), 0)].into())].into(),
        }
    }

    #[test]
    fn every_kind_of_change_in_source_is_reported() {
        let many = (0..30).map(|number| (number.to_string(), BTreeSet::new())).collect();
        for (source, expected) in [
            (Accounts { status: status(true, 8), ..copy() }, "a password has probably changed"),
            (Accounts { status: None, ..copy() }, "etcd 3.4"),
            (Accounts { status: status(false, 8), ..copy() }, "enabled only in the target"),
            (Accounts { status: status(false, 10), ..Accounts::default() }, r#"user "app" exists only in the target"#),
            (Accounts { users: [("app".to_owned(), [].into())].into(), ..copy() }, r#"user "app" has other roles"#),
            (Accounts { roles: [("reader".to_owned(), [].into())].into(), ..copy() }, "has other permissions"),
            (Accounts { users: many, ..copy() }, "exists only in the source; 11 more differ"),
        ] {
            let warning = warning(&source, &copy()).unwrap_or_default();
            assert!(warning.contains(expected), "{expected}: {warning}");
        }
    }

    #[test]
    fn source_that_is_unchanged_or_never_had_users_is_not_reported() {
        for source in [copy(), Accounts::default(), Accounts { status: status(false, 1), ..Accounts::default() }] {
            assert_eq!(warning(&source, &copy()), None, "{source:?}");
        }
    }
}
