//! Applies a change to users and roles through etcd's Auth API, and writes the login Secret.

use kube::ResourceExt;
use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;

use super::objects;
use crate::crd::auth::Access;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired;
use crate::etcd_client::{Client, Error};
use crate::observe::members::auth::Plaintext;
use crate::plan::auth::Change;

pub async fn change(client: &Client, change: &Change) -> Result<(), Error> {
    match change {
        Change::AddRole { role } => client.add_role(role).await,
        Change::GrantPermission { role, range: (key, range_end), access } => {
            let perm_type = match access {
                Access::Read => Type::Read,
                Access::Write => Type::Write,
                Access::ReadWrite => Type::Readwrite,
            };
            let (key, range_end) = (key.clone().into(), range_end.clone().into());
            client.grant_permission(role, Permission { perm_type: perm_type.into(), key, range_end }).await
        }
        Change::RevokePermission { role, range: (key, range_end) } => {
            client.revoke_permission(role, key, range_end).await
        }
        Change::DeleteRole { role } => client.delete_role(role).await,
        Change::AddUser { user, password, source: _ } => {
            client.add_user(user, password.as_ref().map(|password| password.0.as_str())).await
        }
        Change::ChangePassword { user, password, source: _ } => client.change_password(user, &password.0).await,
        Change::DeleteUser { user } => client.delete_user(user).await,
        Change::GrantRole { user, role } => client.grant_role(user, role).await,
        Change::RevokeRole { user, role } => client.revoke_role(user, role).await,
        Change::Enable => client.enable_auth().await,
        Change::Disable => client.disable_auth().await,
    }
}

/// Writes the login Secret, unless a Secret of another owner has its name.
pub async fn save_login(
    client: &kube::Client,
    cluster: &EtcdCluster,
    current: &Plaintext,
    next: Option<&Plaintext>,
) -> Result<(), objects::Error> {
    let secret = desired::auth::login_secret(cluster, &current.0, next.map(|next| next.0.as_str()));
    objects::apply_owned(client, &cluster.namespace().unwrap_or_default(), None, &secret).await
}
