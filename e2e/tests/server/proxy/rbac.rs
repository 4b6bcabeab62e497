//! Checks that watch coalescing in `etcd grpc-proxy` doesn't bypass RBAC.

use std::time::Duration;

use etcd_client::{Client, ConnectOptions, Permission};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

use crate::proxy::grpc_proxy::{Proxy, open_watch};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

async fn log_in(proxy: &Proxy, name: &str) -> Client {
    let options = ConnectOptions::new().with_user(name, "secret");
    Client::connect([proxy.address()], Some(options)).await.unwrap()
}

#[tokio::test]
async fn user_with_revoked_access_cannot_join_coalesced_watch() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let mut admin = cluster.client().await.unwrap();
    admin.role_add("reading").await.unwrap();
    admin.role_grant_permission("reading", Permission::read("key")).await.unwrap();
    for (name, role) in [("root", "root"), ("revoked", "reading"), ("changed", "reading"), ("deleted", "reading")] {
        admin.user_add(name, "secret", None).await.unwrap();
        admin.user_grant_role(name, role).await.unwrap();
    }
    admin.auth_enable().await.unwrap();
    let mut admin = log_in(&proxy, "root").await;
    let mut users = Vec::new();
    for name in ["revoked", "changed", "deleted"] {
        let mut user = log_in(&proxy, name).await;
        let running = open_watch(&mut user, "key", None).await;
        // While the user has permission, it may join the existing watch.
        open_watch(&mut user, "key", None).await;
        users.push((user, running));
    }
    admin.user_revoke_role("revoked", "reading").await.unwrap();
    admin.user_change_password("changed", "another").await.unwrap();
    admin.user_delete("deleted").await.unwrap();
    for (mut user, _running) in users {
        let mut again = user.watch("key", None).await.unwrap();
        let refused = tokio::time::timeout(WAIT_TIMEOUT, again.message()).await.unwrap();
        assert!(
            refused.as_ref().map_or(true, |message| message.as_ref().is_none_or(|response| response.canceled())),
            "{refused:?}"
        );
    }
}
