//! Authentication: users, roles and their permissions.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Authentication and etcd RBAC. The operator never deletes users or roles that it didn't create.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("!has(self.users) || self.users.all(user, !has(user.roles) || user.roles.all(role, role == 'root' || (has(self.roles) && self.roles.exists(declared, declared.name == role))))").message("auth.users: a role that a user has must be declared in auth.roles, or be root")
)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// Whether clients must authenticate, by the common name (CN) of their certificate or by user name and password.
    /// Authentication stays on as long as the certificate of an EtcdUser would otherwise give full access.
    #[serde(default)]
    pub enabled: bool,

    /// Secret with the password of the user `root` under the key `password`. `enabled` requires it if clients can
    /// connect without TLS; otherwise the operator creates one by default. If `enabled` is false and you have enabled
    /// authentication by hand, the operator and its backups log in with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub root_secret: Option<String>,

    /// Roles, each with its permissions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub roles: Vec<AuthRole>,

    /// Users. `root` always exists and can't be declared here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub users: Vec<AuthUser>,
}

/// A role with exactly the listed permissions.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("self.name != 'root'").message("auth.roles: root may do everything and can't be declared; choose another name"))]
#[serde(rename_all = "camelCase")]
pub struct AuthRole {
    /// Name of the role.
    #[schemars(length(min = 1, max = 64))]
    pub name: String,

    /// Permissions on keys. Overlapping permissions are additive.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub permissions: Vec<AuthPermission>,
}

/// A permission on one key, on all keys with a prefix, or on a range of keys.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("has(self.key) != has(self.prefix)").message("auth.roles.permissions: give either key or prefix"),
    validation = Rule::new("!has(self.rangeEnd) || has(self.key)").message("auth.roles.permissions: rangeEnd needs key, where the range begins"),
    validation = Rule::new("!has(self.rangeEnd) || !has(self.key) || self.key < self.rangeEnd").message("auth.roles.permissions: rangeEnd must come after key; leave it out for one key")
)]
#[serde(rename_all = "camelCase")]
pub struct AuthPermission {
    /// Type of access granted.
    pub access: Access,

    /// A single key, or the first key of a range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub key: Option<String>,

    /// Prefix of the keys. An empty prefix means all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub prefix: Option<String>,

    /// End of the key range, exclusive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub range_end: Option<String>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    Read,
    Write,
    ReadWrite,
}

/// A user with exactly the listed roles.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("self.name != 'root'").message("auth.users: root is always there and can't be declared; its password is in auth.rootSecret"))]
#[serde(rename_all = "camelCase")]
pub struct AuthUser {
    /// Name of the user. Certificates with this common name authenticate as this user.
    #[schemars(length(min = 1, max = 64))]
    pub name: String,

    /// Secret with the user's password. Without it, the user can authenticate only by certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_secret: Option<PasswordSecret>,

    /// Roles of the user: names from `auth.roles`, or `root`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 64)), extend("x-kubernetes-list-type" = "set"))]
    pub roles: Vec<String>,
}

/// A password in a Secret of the cluster's namespace.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PasswordSecret {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,

    /// Key in the Secret. A trailing newline in the value is ignored.
    #[serde(default = "password_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// Name of the superuser and of its role. The operator's certificate has this common name.
pub const ROOT: &str = "root";
/// Default key of a password in a Secret.
pub const PASSWORD: &str = "password";

fn password_key() -> String {
    PASSWORD.to_owned()
}

/// Users and roles that the operator manages. It deletes them when they are removed from `spec.auth`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuthStatus {
    /// Whether the operator has enabled authentication.
    #[serde(default)]
    pub enabled: bool,

    /// Secret with the password of `root`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_secret: Option<String>,

    /// ID of the cluster in which the passwords were set, in hexadecimal. Restored data contains other passwords, so
    /// the operator sets them again when the ID changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,

    /// Managed roles, which the operator deletes when they are removed from the spec.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub roles: Vec<String>,

    /// `root` and the managed users, which the operator deletes when they are removed from the spec.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub users: Vec<AuthUserStatus>,
}

/// A user that the operator has created.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuthUserStatus {
    /// Name of the user.
    pub name: String,

    /// Source of the password: UID, resource version and key of the Secret. `none` means that the user has no password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
}
