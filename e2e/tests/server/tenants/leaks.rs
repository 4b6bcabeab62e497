//! A user that leaks watchers, leases or connections can't take those of others.

use std::path::Path;
use std::time::Duration;

use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions, WatchStream};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::{CertSpec, TestCa};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::tls_cluster::enable_mtls;
use quorate_e2e::wait::{self, Check};
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::{AuthenticateRequest, PutRequest, RequestOp, TxnRequest, request_op};
use tonic::Code;

use super::quotas::Etcdctl;

const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn start(members: usize) -> (Cluster, Etcdctl) {
    let cluster = Cluster::builder(Flavour::Quorate, members).flag("--bcrypt-cost=4").start().await.unwrap();
    let root = add_users(&cluster).await;
    (cluster, root)
}

/// Adds the users `a` and `b`, who may use the key `k`. Returns root's etcdctl.
pub(super) async fn add_users(cluster: &Cluster) -> Etcdctl {
    let ctl = Etcdctl::new(cluster, 0);
    ctl.ok("role add k").await;
    ctl.ok("role grant-permission k readwrite k").await;
    for name in ["a", "b", "root"] {
        ctl.ok(&format!("user add {name}:{name}")).await;
        ctl.ok(&format!("user grant-role {name} k")).await;
    }
    ctl.ok("auth enable").await;
    ctl.user("root")
}

pub(super) async fn log_in(cluster: &Cluster, at: usize, name: &str) -> Result<Client, etcd_client::Error> {
    Client::connect(&cluster.endpoints()[at..=at], Some(ConnectOptions::new().with_user(name, name))).await
}

/// The error is the cancel reason.
pub(super) async fn watch(client: &mut Client) -> Result<WatchStream, String> {
    let mut stream = client.watch("k", None).await.unwrap();
    let response = stream.message().await.unwrap().unwrap();
    if response.canceled() { Err(response.cancel_reason().to_owned()) } else { Ok(stream) }
}

#[tokio::test]
async fn default_limit_applies_to_each_user_but_root() {
    let (cluster, root) = start(2).await;
    root.ok("limit set --default --max-watchers 1 --max-leases 1 --max-connections 1").await;
    root.ok("limit set b --max-watchers 2 --max-leases 2 --max-connections 2").await;
    let (mut clients, mut streams) = (Vec::new(), Vec::new());
    for (name, allowed) in [("a", 1), ("b", 2), ("root", 3)] {
        for _ in 0..allowed {
            let mut client = log_in(&cluster, 0, name).await.unwrap();
            client.lease_grant(600, None).await.unwrap();
            streams.push(watch(&mut client).await.unwrap());
            clients.push(client);
        }
        if name != "root" {
            let rule = |maximum| format!("the limit for {name:?} has max-{maximum} {allowed}");
            assert!(watch(clients.last_mut().unwrap()).await.unwrap_err().contains(&rule("watchers")));
            let Err(etcd_client::Error::GRpcStatus(refusal)) = log_in(&cluster, 0, name).await else {
                panic!("{name}")
            };
            assert!(
                refusal.code() == Code::Unavailable && refusal.message().contains(&rule("connections")),
                "{refusal}"
            );
            Etcdctl::new(&cluster, 1).user(name).fails("lease grant 600", &rule("leases")).await;
        }
    }

    drop((clients, streams));
    let connect = async || Ok(Check::from_result(log_in(&cluster, 0, "a").await));
    watch(&mut wait::until("a free connection", TIMEOUT, connect).await.unwrap()).await.unwrap();
}

#[tokio::test]
async fn disconnect_ends_streams_of_one_user_on_all_members() {
    let (mut cluster, root) = start(3).await;
    cluster.member(2).terminate().await.unwrap();
    let mut streams = Vec::new();
    for (at, name) in [(0, "a"), (1, "a"), (1, "b")] {
        streams.push(watch(&mut log_in(&cluster, at, name).await.unwrap()).await.unwrap());
    }
    Etcdctl::new(&cluster, 0).user("a").fails("limit disconnect b", "permission denied").await;
    let output = root.run("limit disconnect a").await;
    assert!(output.code == 1 && output.stderr.contains("may still be connected to m2"), "{output:?}");
    let mut other = streams.pop().unwrap();
    for mut stream in streams {
        tokio::time::timeout(TIMEOUT, stream.message()).await.unwrap().unwrap_err();
    }
    root.ok("put k v").await;
    assert_eq!(other.message().await.unwrap().unwrap().events().len(), 1);
}

#[tokio::test]
async fn root_connects_while_another_user_has_all_connections() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag("--bcrypt-cost=4").prepare().unwrap();
    cluster.member(0).wrap(&["prlimit", "--nofile=320"]);
    cluster.launch_all().await.unwrap();
    let root = add_users(&cluster).await;
    let mut clients = Vec::new();
    while let Ok(client) = tokio::time::timeout(TIMEOUT, log_in(&cluster, 0, "a")).await.unwrap() {
        clients.push(client);
    }
    let _silent =
        Vec::from_iter((0..300).map(|_| std::net::TcpStream::connect(cluster.members()[0].endpoint()).unwrap()));
    assert_eq!(root.json("--dial-timeout=30s limit disconnect a").await["connections"], clients.len());
}

#[tokio::test]
async fn limit_applies_to_cn_without_authentication_and_spares_administration() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare_secured().unwrap();
    let mut ca = TestCa::new(cluster.dir(), "ca").unwrap();
    let [app, root] = ["app", "root"].map(|name| ca.sign(name, &CertSpec::local(name)).unwrap());
    let read = |path: &Path| std::fs::read(path).unwrap();
    let trust = TlsOptions::new().ca_certificate(Certificate::from_pem(read(&ca.certificate())));
    let [as_app, as_root] =
        [&app, &root].map(|own| trust.clone().identity(Identity::from_pem(read(&own.cert), read(&own.key))));
    enable_mtls(cluster.member(0), &root, &ca.certificate());
    cluster.member(0).set_client_tls(as_root);
    cluster.launch_all().await.unwrap();
    cluster.member(0).set_client_tls(as_app);
    let (member, ctl) = (&cluster.members()[0], Etcdctl::new(&cluster, 0));
    let flags =
        format!("--cacert={} --cert={} --key={}", ca.certificate().display(), app.cert.display(), app.key.display());

    let mut leaking = member.client().await.unwrap();
    let mut stream = watch(&mut leaking).await.unwrap();
    ctl.ok(&format!("{flags} limit set app --max-connections 1 --max-leases 1")).await;
    leaking.lease_grant(600, None).await.unwrap();
    assert!(leaking.lease_grant(600, None).await.unwrap_err().to_string().contains("max-leases 1"));
    assert!(member.client().await.unwrap().get("k", None).await.unwrap_err().to_string().contains("max-connections 1"));
    ctl.ok(&format!("{flags} limit disconnect app")).await;
    tokio::time::timeout(TIMEOUT, stream.message()).await.unwrap().unwrap_err();
}

#[tokio::test]
async fn only_undo_of_root_is_exempt_from_quota() {
    let (cluster, root) = start(1).await;
    root.ok("quota set k --max-keys 0").await;
    let url = cluster.members()[0].client_url();
    for (name, expected) in [("a", Some(Code::ResourceExhausted)), ("root", None)] {
        let login = AuthenticateRequest { name: name.into(), password: name.into() };
        let token =
            AuthClient::connect(url.clone()).await.unwrap().authenticate(login).await.unwrap().into_inner().token;
        let put = request_op::Request::RequestPut(PutRequest { key: "k".into(), ..Default::default() });
        let mut undo =
            tonic::Request::new(TxnRequest { success: vec![RequestOp { request: Some(put) }], ..Default::default() });
        undo.metadata_mut().insert("token", token.parse().unwrap());
        undo.metadata_mut().insert("quorate-undo", "true".parse().unwrap());
        let result = KvClient::connect(url.clone()).await.unwrap().txn(undo).await;
        assert_eq!(result.err().map(|status| status.code()), expected);
    }
}
