//! Permissions that only old releases of etcd could store.

use etcd_client::{Client, ConnectOptions, Permission, Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_proto::authpb::{self, permission::Type};
use quorate_proto::etcdserverpb::AuthRoleGrantPermissionRequest;
use quorate_proto::etcdserverpb::auth_client::AuthClient;

use super::{QUORATE, start};

async fn assert_confined(cluster: &Cluster) {
    let options = ConnectOptions::new().with_user("team", "secret");
    let mut team = Client::connect(cluster.endpoints(), Some(options)).await.unwrap();
    team.put("own", "", None).await.unwrap();
    team.lease_grant(60, None).await.unwrap();
    for error in [
        team.get("other", None).await.unwrap_err(),
        team.put("other", "", None).await.unwrap_err(),
        team.delete("other", None).await.unwrap_err(),
        team.txn(Txn::new().and_then([TxnOp::put("own", "", None), TxnOp::put("other", "", None)])).await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("permission denied"), "{error}");
    }
    assert!(team.watch("other", None).await.unwrap().message().await.unwrap().unwrap().canceled());
}

#[tokio::test]
#[ignore = "needs tools"]
async fn imported_permission_with_empty_key_grants_nothing() {
    let mut cluster = Cluster::builder(Flavour::Upstream, 1).prepare().unwrap();
    start(&mut cluster, "3.4").await;
    let mut admin = cluster.client().await.unwrap();
    for name in ["root", "team"] {
        admin.user_add(name, "secret", None).await.unwrap();
        admin.role_add(name).await.unwrap();
        admin.user_grant_role(name, name).await.unwrap();
    }
    admin.role_grant_permission("team", Permission::read_write("own")).await.unwrap();
    let mut auth = AuthClient::connect(cluster.members()[0].client_url()).await.unwrap();
    for end in ["\0", "z"] {
        let perm =
            Some(authpb::Permission { perm_type: Type::Readwrite as i32, key: "".into(), range_end: end.into() });
        auth.role_grant_permission(AuthRoleGrantPermissionRequest { name: "team".into(), perm }).await.unwrap();
    }
    admin.auth_enable().await.unwrap();
    assert_confined(&cluster).await;
    drop((admin, auth));
    cluster.member(0).terminate().await.unwrap();

    start(&mut cluster, QUORATE).await;
    assert_confined(&cluster).await;
    cluster.member(0).running().unwrap().wait_for_log("grants nothing").await.unwrap();
}
