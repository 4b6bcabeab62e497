//! Reads users, roles and permissions.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_client::globals::Globals;
use quorate_client::{Credentials, Error};
use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleListRequest, AuthStatusRequest, AuthUserGetRequest, AuthUserListRequest,
};

use super::Cluster;
use super::concurrent::map_concurrent;
use super::permissions::{Grant, Permissions, ROOT};

/// Number of users, and of roles, on a page.
const PAGE_SIZE: usize = 50;

/// One page of users with their roles, and one page of roles with their permissions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accounts {
    pub is_enabled: bool,
    pub users: NamePage<String>,
    pub roles: NamePage<Permission>,
}

/// A page of users with their roles, or of roles with their permissions.
#[derive(Clone, Debug)]
pub(crate) struct NamePage<T> {
    /// All names, sorted.
    pub names: Vec<String>,
    /// The name at which the page starts. Empty for the first page.
    pub first: String,
    pub rows: Vec<(String, Vec<T>)>,
}

impl<T> Default for NamePage<T> {
    fn default() -> Self {
        Self::new(Vec::new(), "")
    }
}

impl<T> NamePage<T> {
    fn new(mut names: Vec<String>, first: &str) -> Self {
        names.sort_unstable();
        Self { names, first: first.to_owned(), rows: Vec::new() }
    }

    /// Returns the names on this page and all later pages.
    fn rest(&self) -> &[String] {
        &self.names[self.names.partition_point(|name| *name < self.first)..]
    }

    /// Returns the names on the page.
    fn page(&self) -> impl Iterator<Item = String> {
        self.rest().iter().take(PAGE_SIZE).cloned()
    }

    /// Returns the first name of the next page, if there is one.
    pub(crate) fn next_page(&self) -> Option<&str> {
        self.rest().get(PAGE_SIZE).map(String::as_str)
    }
}

/// Reads a page of users and a page of roles, starting at the given names. Requires the `root` role if authentication
/// is enabled.
pub(crate) async fn accounts(cluster: &Cluster, first_user: &str, first_role: &str) -> Result<Accounts, Error> {
    let is_enabled = cluster.call(AuthStatusRequest {}).await?.enabled;
    let mut users = NamePage::new(cluster.call(AuthUserListRequest {}).await?.users, first_user);
    let mut roles = NamePage::new(cluster.call(AuthRoleListRequest {}).await?.roles, first_role);
    users.rows = map_concurrent(users.page(), |name| async move {
        let roles = cluster.call(AuthUserGetRequest { name: name.clone() }).await?.roles;
        Ok::<_, Error>((name, roles))
    })
    .await?;
    roles.rows = map_concurrent(roles.page(), |name| async move {
        let permissions = cluster.call(AuthRoleGetRequest { role: name.clone() }).await?.perm;
        Ok::<_, Error>((name, permissions))
    })
    .await?;
    Ok(Accounts { is_enabled, users, roles })
}

/// Reads the permissions of all of a user's roles.
pub(crate) async fn user_permissions(cluster: &Cluster, user: &str) -> Result<Permissions, Error> {
    let roles = cluster.call(AuthUserGetRequest { name: user.to_owned() }).await?.roles;
    if roles.iter().any(|role| role == ROOT) {
        return Ok(Permissions::Unrestricted);
    }
    let mut grants = Vec::new();
    for role in roles {
        let role_permissions = cluster.call(AuthRoleGetRequest { role: role.clone() }).await?.perm;
        grants.extend(role_permissions.iter().map(|permission| Grant::new(&role, permission)));
    }
    Ok(Permissions::Granted(grants))
}

/// Reads the permissions of the user that the console connects as.
pub(crate) async fn own_permissions(cluster: &Cluster, user: Option<&str>) -> Permissions {
    if cluster.call(AuthStatusRequest {}).await.is_ok_and(|status| !status.enabled) {
        return Permissions::Unrestricted;
    }
    match user {
        Some(user) => user_permissions(cluster, user).await.unwrap_or(Permissions::Unknown),
        None => Permissions::Unknown,
    }
}

/// Returns the user that the console authenticates as, from `--user`, the JWT or the client certificate's CN.
pub(crate) fn user_name(globals: &Globals) -> Option<String> {
    match Credentials::from_flags(globals) {
        Some(Credentials::Password { name, .. }) => Some(name),
        Some(Credentials::Token(token)) => jwt_user_name(&token),
        None => quorate_tls::peer::read_common_name(Path::new(globals.cert.as_deref()?)).ok()?,
    }
}

/// Returns the `username` claim of a JWT.
fn jwt_user_name(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    claims.get("username")?.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pagination_covers_every_name() {
        let all: Vec<String> = (0..=2 * PAGE_SIZE).map(|number| format!("u{number:03}")).collect();
        let mut part = NamePage::<()>::new(all.iter().rev().cloned().collect(), "");
        let mut seen: Vec<String> = part.page().collect();
        while let Some(next) = part.next_page() {
            part = NamePage::new(all.clone(), next);
            seen.extend(part.page());
        }
        assert_eq!(seen, all);
    }

    #[test]
    fn user_name_is_read_from_jwt() {
        let claims = URL_SAFE_NO_PAD.encode(r#"{"username":"alice","revision":3}"#);
        assert_eq!(jwt_user_name(&format!("e30.{claims}.c2ln")).as_deref(), Some("alice"));
        assert_eq!(jwt_user_name("simple.17"), None);
    }
}
