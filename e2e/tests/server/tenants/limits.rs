//! A user's limit slows down that user alone.

use etcd_client::{Client, ConnectOptions, GetOptions};
use futures::future::join_all;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::{AuthenticateRequest, RangeRequest};
use quorate_proto::policy::change::Change;
use quorate_proto::policy::policy_client::PolicyClient;
use quorate_proto::policy::{self, UpdateRequest, UserLimit};
use tonic::Code;

use super::quotas::Etcdctl;

/// Far more requests than a limit of one per second admits during a test.
const FLOOD: usize = 200;

/// Starts a member with a limit for the user `noisy`. Returns clients of `noisy` and of `root`.
async fn start(limit: UserLimit) -> (Cluster, Client, Client) {
    let cluster = Cluster::builder(Flavour::Quorate, 1).flag("--bcrypt-cost=4").start().await.unwrap();
    let change = Some(Change::SetUserLimit(UserLimit { user: "noisy".to_owned(), ..limit }));
    let mut policy = PolicyClient::connect(cluster.members()[0].client_url()).await.unwrap();
    policy.update(UpdateRequest { changes: vec![policy::Change { change }] }).await.unwrap();
    let mut admin = cluster.client().await.unwrap();
    for name in ["root", "noisy"] {
        admin.user_add(name, "secret", None).await.unwrap();
        admin.user_grant_role(name, "root").await.unwrap();
    }
    admin.auth_enable().await.unwrap();
    let login = |name| Client::connect(cluster.endpoints(), Some(ConnectOptions::new().with_user(name, "secret")));
    let (noisy, root) = (login("noisy").await.unwrap(), login("root").await.unwrap());
    (cluster, noisy, root)
}

/// Sends a request many times at once, and returns the first error.
async fn flood<T>(
    client: &Client,
    send: impl AsyncFn(Client) -> Result<T, etcd_client::Error>,
) -> Option<(Code, String)> {
    let results = join_all((0..FLOOD).map(|_| send(client.clone()))).await;
    match results.into_iter().find_map(Result::err)? {
        etcd_client::Error::GRpcStatus(status) => Some((status.code(), status.message().to_owned())),
        error => panic!("{error}"),
    }
}

#[tokio::test]
async fn rates_spare_other_users_renewals_compaction_and_health_checks() {
    let (_cluster, mut noisy, mut root) =
        start(UserLimit { reads_per_second: 1, writes_per_second: 1, ..Default::default() }).await;
    let lease = root.lease_grant(600, None).await.unwrap().id();
    let put = async |mut client: Client| client.put("key", "value", None).await;

    assert_eq!(flood(&noisy, put).await, Some((Code::ResourceExhausted, "etcdserver: too many requests".to_owned())));
    noisy.compact(2, None).await.unwrap();
    let (code, message) = flood(&noisy, async |mut client| client.get("key", None).await).await.unwrap();
    assert!(code == Code::Unavailable && message.ends_with("1 reads per second"), "{code}: {message}");

    assert_eq!(flood(&root, put).await, None);
    assert_eq!(flood(&noisy, async |mut client| client.lease_keep_alive(lease).await).await, None);
    for key in ["health", "/registry/health"] {
        assert_eq!(flood(&noisy, async |mut client| client.get(key, None).await).await, None);
    }
}

#[tokio::test]
async fn expensive_range_counts_until_the_client_has_read_it() {
    let (cluster, mut noisy, mut root) = start(UserLimit { max_expensive_ranges: 1, ..Default::default() }).await;
    // More than all transport buffers can hold, so that backpressure stalls the stream.
    for number in 0..120 {
        root.put(format!("key/{number}"), vec![b'x'; 256 << 10], None).await.unwrap();
    }
    let url = cluster.members()[0].client_url();
    let login = AuthenticateRequest { name: "noisy".to_owned(), password: "secret".to_owned() };
    let token = AuthClient::connect(url.clone()).await.unwrap().authenticate(login).await.unwrap().into_inner().token;
    let mut request =
        tonic::Request::new(RangeRequest { key: "key/".into(), range_end: "key0".into(), ..Default::default() });
    request.metadata_mut().insert("token", token.parse().unwrap());
    let mut kv = KvClient::connect(url).await.unwrap().max_decoding_message_size(usize::MAX);
    let mut stalled = kv.range_stream(request).await.unwrap().into_inner();

    let keys = |limit| Some(GetOptions::new().with_prefix().with_keys_only().with_limit(limit));
    let refusal = noisy.get("key/", keys(0)).await.unwrap_err().to_string();
    assert!(refusal.contains("1 concurrent expensive ranges"), "{refusal}");
    noisy.get("key/", keys(100)).await.unwrap();
    let before = root.get("key/", keys(0)).await.unwrap().header().unwrap().revision();
    root.delete("key/", Some(etcd_client::DeleteOptions::new().with_prefix())).await.unwrap();
    let few_large = GetOptions::new().with_prefix().with_limit(20).with_revision(before);
    let refusal = noisy.get("key/", Some(few_large)).await.unwrap_err().to_string();
    assert!(refusal.contains("1 concurrent expensive ranges"), "{refusal}");

    while stalled.message().await.unwrap().is_some() {}
    noisy.get("key/", keys(0).map(|keys| keys.with_revision(before))).await.unwrap();
}

#[tokio::test]
async fn policy_service_keeps_default_limit_when_removing_empty_user() {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    let ctl = Etcdctl::new(&cluster, 0);
    ctl.ok("limit set --default --max-watchers 1").await;
    let before = ctl.json("limit list").await;
    let change = Some(Change::RemoveUserLimit(String::new()));
    let mut policy = PolicyClient::connect(cluster.members()[0].client_url()).await.unwrap();
    let result = policy.update(UpdateRequest { changes: vec![policy::Change { change }] }).await;
    assert_eq!(ctl.json("limit list").await, before, "{result:?}");
}
