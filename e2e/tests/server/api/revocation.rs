//! Tests that watchers and tokens lose their access when users and roles change.

use std::time::Duration;

use etcd_client::{Client, ConnectOptions, Permission, WatchResponse, WatchStream};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::CertSpec;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::tls_cluster::TlsCluster;
use quorate_proto::etcdserverpb::AuthenticateRequest;
use quorate_proto::etcdserverpb::auth_client::AuthClient;

use crate::api::tls::client_options;
use crate::proxy::grpc_proxy::{Proxy, open_watch};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

async fn start_with_jwt() -> Cluster {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag("--bcrypt-cost=4").prepare().unwrap();
    let key = cluster.dir().join("jwt.key");
    std::fs::write(&key, "k".repeat(64)).unwrap();
    cluster.member(0).flag(format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display()));
    cluster.launch_all().await.unwrap();
    cluster
}

/// Creates root and `users`. Each has a role of its name, which may read the keys `a` and `b`.
async fn enable_auth(admin: &mut Client, users: &[&str]) {
    for name in users.iter().copied().chain(["root"]) {
        admin.user_add(name, "secret", None).await.unwrap();
        admin.role_add(name).await.unwrap();
        admin.user_grant_role(name, name).await.unwrap();
        for key in ["a", "b"] {
            admin.role_grant_permission(name, Permission::read(key)).await.unwrap();
        }
    }
    admin.auth_enable().await.unwrap();
}

async fn log_in(endpoint: &str, name: &str) -> Client {
    Client::connect([endpoint], Some(ConnectOptions::new().with_user(name, "secret"))).await.unwrap()
}

async fn next(watch: &mut WatchStream) -> WatchResponse {
    tokio::time::timeout(WAIT_TIMEOUT, watch.message()).await.unwrap().unwrap().unwrap()
}

async fn assert_cancelled(watch: &mut WatchStream, reason: &str) {
    let response = next(watch).await;
    assert!(response.canceled() && response.cancel_reason().ends_with(reason), "{response:?}");
    assert_eq!((response.watch_id(), response.header().unwrap().revision()), (0, 1));
}

/// Clients reopen a stream only after `Unavailable`.
async fn assert_must_log_in(watch: &mut WatchStream) {
    let ended = tokio::time::timeout(WAIT_TIMEOUT, watch.message()).await.unwrap();
    assert!(
        matches!(&ended, Err(etcd_client::Error::GRpcStatus(status)) if status.code() == tonic::Code::Unavailable),
        "{ended:?}"
    );
}

#[tokio::test]
async fn watcher_is_cancelled_only_when_its_user_loses_permission() {
    let simple = Cluster::builder(Flavour::Quorate, 1).flag("--bcrypt-cost=4").start().await.unwrap();
    let (proxy, jwt) = (Proxy::start(&simple, &simple.endpoints(), &[]).await, start_with_jwt().await);
    for (cluster, endpoint) in [(&simple, proxy.address()), (&jwt, jwt.endpoints().remove(0))] {
        let users = ["deleted", "role revoked", "role deleted", "narrowed", "new password"];
        enable_auth(&mut cluster.client().await.unwrap(), &users).await;
        let mut watches = Vec::new();
        for name in users {
            watches.push(open_watch(&mut log_in(&endpoint, name).await, "a", None).await);
        }
        watches[3].watch("b", None).await.unwrap();
        assert!(next(&mut watches[3]).await.created());

        let mut root = log_in(&endpoint, "root").await;
        root.user_change_password(users[4], "another").await.unwrap();
        root.user_delete(users[0]).await.unwrap();
        root.user_revoke_role(users[1], users[1]).await.unwrap();
        root.role_delete(users[2]).await.unwrap();
        root.role_revoke_permission(users[3], "a", None).await.unwrap();
        for watch in &mut watches[..4] {
            assert_cancelled(watch, "permission denied").await;
        }
        let mut root = log_in(&endpoint, "root").await;
        for (key, at) in [("a", 4), ("b", 3)] {
            root.put(key, "", None).await.unwrap();
            assert_eq!(next(&mut watches[at]).await.events()[0].kv().unwrap().key_str().unwrap(), key);
        }
    }
}

#[tokio::test]
async fn enabling_auth_keeps_only_watchers_that_a_certificate_permits() {
    let plain = Cluster::single(Flavour::Quorate).await.unwrap();
    let mut anonymous = plain.client().await.unwrap();
    let mut watch = open_watch(&mut anonymous, "a", None).await;
    enable_auth(&mut anonymous, &[]).await;
    assert_must_log_in(&mut watch).await;

    let mut secured = TlsCluster::prepare(Flavour::Quorate, 1, &[]).unwrap();
    secured.start().await.unwrap();
    let (url, options) =
        (secured.cluster.members()[0].client_url(), ConnectOptions::new().with_tls(client_options(&secured)));
    let mut client = Client::connect([&url], Some(options.clone())).await.unwrap();
    let (mut permitted, mut other) =
        (open_watch(&mut client, "a", None).await, open_watch(&mut client, "z", None).await);
    enable_auth(&mut client, &["a client"]).await;
    assert_must_log_in(&mut other).await;
    let mut root = Client::connect([&url], Some(options.with_user("root", "secret"))).await.unwrap();
    root.put("a", "", None).await.unwrap();
    assert_eq!(next(&mut permitted).await.events().len(), 1);
}

#[tokio::test]
async fn jwt_administers_until_its_password_changes() {
    let cluster = start_with_jwt().await;
    enable_auth(&mut cluster.client().await.unwrap(), &["deleted"]).await;
    let with_token = async |name: &str| {
        let mut client = AuthClient::connect(cluster.members()[0].client_url()).await.unwrap();
        let login = client.authenticate(AuthenticateRequest { name: name.into(), password: "secret".into() }).await;
        let token = format!("--auth-jwt-token={}", login.unwrap().into_inner().token);
        Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap().argument(token)
    };
    let run = async |ctl: &Ctl, line: &str| ctl.run(&line.split(' ').collect::<Vec<_>>()).await.unwrap();
    let (root, deleted) = (with_token("root").await, with_token("deleted").await);
    for line in [
        "user delete deleted",
        "user add deleted:secret",
        "user grant-role deleted root",
        "member list",
        "endpoint status",
        "defrag",
        "lease list",
    ] {
        run(&root, line).await.success().unwrap();
    }
    log_in(&cluster.endpoints()[0], "root").await.user_change_password("root", "another").await.unwrap();
    for ctl in [root, deleted] {
        for line in
            ["role add r", "user list", "defrag", "compact 1", "lease grant 9", "audit", "quota list", "auth disable"]
        {
            let output = run(&ctl, line).await;
            assert!(
                output.code != 0 && output.stderr.contains("revision of auth store is old"),
                "{line}: {}",
                output.stderr
            );
        }
    }
}

/// Covers every service. Lease 4d has no keys, so it needs no permission for any.
const COMMANDS: [&str; 25] = [
    "get a",
    "put a 1",
    "del a",
    "compact 1",
    "lease grant 100",
    "lease keep-alive --once 4d",
    "lease timetolive 4d",
    "lease list",
    "lease revoke 4d",
    "lock a",
    "elect a value",
    "member list",
    "member remove 1",
    "endpoint status",
    "endpoint hashkv",
    "alarm list",
    "defrag",
    "user get deleted",
    "role get deleted",
    "quota list",
    "leader-priority list",
    "takeover status",
    "audit",
    "du a",
    "top",
];

#[tokio::test]
async fn deleted_user_can_do_no_more_than_anonymous_client() {
    let mut secured = TlsCluster::prepare(Flavour::Quorate, 1, &["--bcrypt-cost=4"]).unwrap();
    secured.start().await.unwrap();
    let certificate = secured.ca.sign("deleted", &CertSpec::local("deleted")).unwrap();
    let (simple, jwt) =
        (Cluster::builder(Flavour::Quorate, 1).flag("--bcrypt-cost=4").start().await.unwrap(), start_with_jwt().await);
    let tls = ConnectOptions::new().with_tls(client_options(&secured));
    for (cluster, options) in [(&secured.cluster, Some(tls)), (&simple, None), (&jwt, None)] {
        let url = cluster.members()[0].client_url();
        let mut admin = Client::connect([&url], options.clone()).await.unwrap();
        admin.lease_grant(1000, Some(etcd_client::LeaseGrantOptions::new().with_id(0x4d))).await.unwrap();
        enable_auth(&mut admin, &["deleted"]).await;
        let (ctl, mut user) = if options.is_some() {
            let read = |path| std::fs::read(path).unwrap();
            let identity = etcd_client::Identity::from_pem(read(&certificate.cert), read(&certificate.key));
            let options = ConnectOptions::new().with_tls(client_options(&secured).identity(identity));
            let user = Client::connect([&url], Some(options)).await.unwrap();
            (secured.ctl(Flavour::Quorate, Some(&certificate)).unwrap(), user)
        } else {
            let login = AuthenticateRequest { name: "deleted".into(), password: "secret".into() };
            let token = AuthClient::connect(url.clone()).await.unwrap().authenticate(login).await.unwrap();
            let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
            (ctl.argument(format!("--auth-jwt-token={}", token.into_inner().token)), log_in(&url, "deleted").await)
        };
        ctl.run(&["member", "list"]).await.unwrap().success().unwrap();
        let (mut keeper, mut renewals) = user.lease_keep_alive(0x4d).await.unwrap();
        let mut watch = open_watch(&mut user, "a", None).await;

        let as_root = options.unwrap_or_default().with_user("root", "secret");
        Client::connect([&url], Some(as_root)).await.unwrap().user_delete("deleted").await.unwrap();
        assert_cancelled(&mut watch, "permission denied").await;
        keeper.keep_alive().await.unwrap();
        renewals.message().await.unwrap_err();
        let refusals = ["permission denied", "user name not found", "invalid auth token", "auth store is old"];
        let check = async |line: &str| {
            let output = ctl.run(&line.split(' ').collect::<Vec<_>>()).await.unwrap();
            let is_refused = output.code != 0 && refusals.iter().any(|refusal| output.stderr.contains(refusal));
            assert!(is_refused, "{line} at {url}: {}", output.stderr);
        };
        futures::future::join_all(COMMANDS.map(check)).await;
    }
}
