//! Each kind of stream is attributed to its user, so that root can end it with `etcdctl limit disconnect`.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, PutOptions};
use futures::{SinkExt, StreamExt, stream};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{AuthenticateRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tonic::{Request, Status, Streaming};

use super::leaks::{add_users, log_in, start, watch};
use super::quotas::Etcdctl;
use crate::proxy::grpc_proxy::Proxy;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Logs in as `a` on member 0.
async fn token(cluster: &Cluster) -> String {
    let mut client = AuthClient::connect(cluster.members()[0].client_url()).await.unwrap();
    let login = AuthenticateRequest { name: "a".into(), password: "a".into() };
    client.authenticate(login).await.unwrap().into_inner().token
}

/// Returns a lease with the key `k`, so that a renewal needs a permission.
async fn grant(cluster: &Cluster) -> i64 {
    let mut client = log_in(cluster, 0, "b").await.unwrap();
    let lease = client.lease_grant(600, None).await.unwrap().id();
    client.put("k", "", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    lease
}

/// Renews a lease once on a new connection, and leaves the stream open.
async fn keep_alive(
    endpoint: &str,
    header: &'static str,
    token: &str,
    id: i64,
) -> Result<Streaming<LeaseKeepAliveResponse>, Status> {
    let connected = LeaseClient::connect(format!("http://{endpoint}")).await;
    let mut client = connected.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(stream::iter([LeaseKeepAliveRequest { id }]).chain(stream::pending()));
    request.metadata_mut().insert(header, token.parse().unwrap());
    let mut responses = client.lease_keep_alive(request).await?.into_inner();
    responses.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))?;
    Ok(responses)
}

/// Disconnects `a`, and returns the number of closed connections.
async fn disconnect_through(proxy: &Proxy) -> u64 {
    let ctl = Ctl::etcdctl(Flavour::Quorate, &[proxy.address()]).unwrap().argument("--command-timeout=30s");
    let output = ctl.run(&["--user=root:root", "limit", "disconnect", "a", "-w", "json"]).await.unwrap();
    serde_json::from_str::<Value>(&output.success().unwrap()).unwrap()["connections"].as_u64().unwrap()
}

#[tokio::test]
async fn disconnect_through_proxy_ends_watch_of_revoked_user() {
    let (cluster, root) = start(1).await;
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let mut client = Client::connect([proxy.address()], Some(ConnectOptions::new().with_user("a", "a"))).await.unwrap();
    let mut events = watch(&mut client).await.unwrap();
    // Otherwise the proxy would resume the watch.
    root.ok("user revoke-role a k").await;
    assert!(disconnect_through(&proxy).await > 0);
    let last = timeout(TIMEOUT, events.message()).await.unwrap();
    assert!(!matches!(&last, Ok(Some(response)) if !response.canceled()), "{last:?}");
}

#[tokio::test]
async fn proxy_renews_as_user_of_either_header_and_is_disconnected() {
    for header in ["token", "authorization"] {
        let (cluster, root) = start(1).await;
        let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
        let lease = grant(&cluster).await;
        let _open = keep_alive(&proxy.address(), header, &token(&cluster).await, lease).await.unwrap();
        // The proxy keeps its client's stream, and opens its own again only for the next renewal.
        assert!(disconnect_through(&proxy).await > 0, "{header}");
        let closed = async || {
            let open = root.json("limit disconnect a").await;
            Ok(if open["connections"] == 0 { Check::Ready(()) } else { Check::Pending(open.to_string()) })
        };
        wait::slowly_until("the end of the proxy's connection", TIMEOUT, closed).await.unwrap();
    }
}

#[tokio::test]
async fn disconnect_ends_keepalive_opened_before_member_applied_login() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).flag("--bcrypt-cost=4").prepare().unwrap();
    let link = cluster.link(2).await.unwrap();
    cluster.launch_all().await.unwrap();
    cluster.transfer_leadership(0).await.unwrap();
    let root = add_users(&cluster).await;
    let lease = grant(&cluster).await;
    // The member must know that authentication is enabled.
    Etcdctl::new(&cluster, 2).user("b").ok("get k").await;

    link.delay(Duration::from_millis(300));
    let mut responses = keep_alive(&cluster.endpoints()[2], "token", &token(&cluster).await, lease).await.unwrap();
    link.delay(Duration::ZERO);
    root.ok("limit disconnect a").await;
    timeout(TIMEOUT, responses.message()).await.unwrap().unwrap_err();
}

#[tokio::test]
async fn disconnect_closes_websocket() {
    let (cluster, root) = start(1).await;
    let mut request = format!("ws://{}/v3/watch", cluster.endpoints()[0]).into_client_request().unwrap();
    let protocols = format!("Bearer, {}", token(&cluster).await);
    request.headers_mut().insert("sec-websocket-protocol", protocols.parse().unwrap());
    let (mut socket, _) = tokio_tungstenite::connect_async(request).await.unwrap();
    socket.send(Message::text(r#"{"create_request": {"key": "aw=="}}"#)).await.unwrap();
    let first = timeout(TIMEOUT, socket.next()).await.unwrap().unwrap().unwrap().to_string();
    assert!(first.contains("created") && !first.contains("canceled"), "{first}");

    root.ok("limit disconnect a").await;
    timeout(TIMEOUT, async { while let Some(Ok(Message::Text(_))) = socket.next().await {} }).await.unwrap();
}

#[tokio::test]
async fn root_connects_while_leaked_clients_reconnect_into_spare_slots() {
    const CLIENTS: u32 = 300;
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag("--bcrypt-cost=4").prepare().unwrap();
    cluster.member(0).wrap(&["prlimit", "--nofile=320"]);
    cluster.launch_all().await.unwrap();
    let root = add_users(&cluster).await;
    let (lease, token) = (grant(&cluster).await, token(&cluster).await);
    let (mut leaked, refusals) = (JoinSet::new(), Arc::new(Semaphore::new(0)));
    for _ in 0..CLIENTS {
        let (endpoint, token, refusals) = (cluster.members()[0].endpoint(), token.clone(), refusals.clone());
        leaked.spawn(async move {
            let _open = loop {
                match keep_alive(&endpoint, "token", &token, lease).await {
                    Ok(responses) => break responses,
                    Err(_) => refusals.add_permits(1),
                }
            };
            std::future::pending::<()>().await;
        });
    }
    timeout(TIMEOUT, refusals.acquire_many(CLIENTS)).await.unwrap().unwrap().forget();
    root.ok("--dial-timeout=30s limit set a --max-connections 10").await;
}
