//! `etcdctl top` and the holders of leases.

use std::time::Duration;

use etcd_client::{Client, ConnectOptions, Permission, PutOptions};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};
use quorate_proto::etcdserverpb::AuthenticateRequest;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::insight::insight_client::InsightClient;
use quorate_proto::insight::{LeaseHoldersRequest, TopRequest};
use serde_json::Value;
use tonic::{Code, Request};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts three members with the users `root` and `alice`. Alice may use `/alice/`.
async fn start() -> Cluster {
    let cluster = Cluster::builder(Flavour::Quorate, 3).flag("--bcrypt-cost=4").start().await.unwrap();
    let mut admin = cluster.members()[0].client().await.unwrap();
    for name in ["root", "alice"] {
        admin.role_add(name).await.unwrap();
        admin.user_add(name, "secret", None).await.unwrap();
        admin.user_grant_role(name, name).await.unwrap();
    }
    admin.role_grant_permission("alice", Permission::read_write("/alice/").with_prefix()).await.unwrap();
    admin.auth_enable().await.unwrap();
    cluster
}

async fn log_in(cluster: &Cluster, at: usize, user: &str) -> Client {
    let options = ConnectOptions::new().with_user(user, "secret");
    Client::connect([cluster.members()[at].endpoint()], Some(options)).await.unwrap()
}

fn top(cluster: &Cluster) -> Ctl {
    Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()[..1]).unwrap().argument("top").argument("--interval=200ms")
}

/// Measures until the result is complete. On a busy machine, a short measurement may miss all requests.
async fn measure(top: &Ctl, is_complete: impl Fn(&Value) -> bool) -> Value {
    let check = async || {
        let response: Value = serde_json::from_str(&top.run(&["-w", "json"]).await?.success()?).unwrap();
        Ok(if is_complete(&response) { Check::Ready(response) } else { Check::Pending(response.to_string()) })
    };
    wait::slowly_until("a complete measurement", TIMEOUT, check).await.unwrap()
}

fn names(rows: &Value) -> Vec<&str> {
    rows.as_array().unwrap().iter().map(|row| row["name"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn root_sees_the_clients_of_all_members_and_a_user_only_itself() {
    let cluster = start().await;
    let (mut alice, mut root) = (log_in(&cluster, 1, "alice").await, log_in(&cluster, 2, "root").await);
    let _watch = root.watch("/secret", None).await.unwrap();
    let writer = tokio::spawn(async move {
        loop {
            // A put may fail during an election.
            let _ = alice.put("/alice/hot", "value", None).await;
        }
    });
    let [as_root, as_alice] = ["root", "alice"].map(|user| top(&cluster).argument(format!("--user={user}:secret")));

    let all = measure(&as_root, |all| names(&all["keys"]) == ["/alice/hot", "/secret"]).await;
    assert_eq!(names(&all["users"]), ["alice", "root"]);
    assert_eq!(all["keys"][0]["client"]["user"], "alice");
    assert_eq!(all["keys"][0]["client"]["address"], all["connections"][0]["name"]);
    assert_eq!(all["keys"][1]["load"]["watchers"], 1);

    let own = measure(&as_alice, |own| own["total"]["requests"] != 0 && names(&own["missing"]).is_empty()).await;
    writer.abort();
    assert_eq!(names(&own["keys"]), ["/alice/hot"]);
    assert_eq!(own["is_partial"], true);
    assert!(as_alice.run(&["--by-user=root"]).await.unwrap().stderr.contains("only with the role root"));
    assert!(top(&cluster).run(&["--count=1"]).await.unwrap().stderr.contains("user name is empty"));

    let mut peer_port = InsightClient::connect(cluster.members()[0].peer_url()).await.unwrap();
    let refused = peer_port.top(TopRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "only members may use the peer port");
}

#[tokio::test]
async fn live_view_works_without_quorum_and_names_missing_members() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 2).start().await.unwrap();
    // After a linearizable read, the first member has applied the other's name.
    cluster.members()[0].client().await.unwrap().get("key", None).await.unwrap();
    cluster.member(1).kill().unwrap();
    let screen = top(&cluster).run_on_terminal(&["--count=2"], &[]).await.unwrap().success().unwrap();
    assert_eq!(["\x1b[H", "Member m1 is missing"].map(|part| screen.matches(part).count()), [2, 2], "{screen:?}");
}

/// Returns the users that hold the leases, as `user` sees them on the first member.
async fn holders(cluster: &Cluster, user: &str, ids: &[i64]) -> Vec<String> {
    let url = cluster.members()[0].client_url();
    let login = AuthenticateRequest { name: user.into(), password: "secret".into() };
    let token = AuthClient::connect(url.clone()).await.unwrap().authenticate(login).await.unwrap().into_inner().token;
    let mut client = InsightClient::connect(url).await.unwrap();
    let check = async || {
        let mut request = Request::new(LeaseHoldersRequest { ids: ids.to_vec() });
        request.metadata_mut().insert("token", token.parse().unwrap());
        let response = client.lease_holders(request).await.unwrap().into_inner();
        Ok(if response.missing.is_empty() { Check::Ready(response) } else { Check::Pending(format!("{response:?}")) })
    };
    let response = wait::until("a response of all members", TIMEOUT, check).await.unwrap();
    response.holders.into_iter().map(|holder| holder.client.unwrap().user).collect()
}

#[tokio::test]
async fn user_sees_holders_only_of_leases_with_readable_keys() {
    let cluster = start().await;
    let (mut root, mut ids) = (log_in(&cluster, 1, "root").await, Vec::new());
    for keys in [&["/alice/lock"][..], &["/alice/other", "/secret"], &[]] {
        let id = root.lease_grant(600, None).await.unwrap().id();
        for key in keys {
            root.put(*key, "", Some(PutOptions::new().with_lease(id))).await.unwrap();
        }
        ids.push(id);
    }
    assert_eq!(holders(&cluster, "root", &ids).await, ["root"; 3]);
    assert_eq!(holders(&cluster, "alice", &ids[..1]).await, ["root"]);
    assert!(holders(&cluster, "alice", &ids[1..]).await.is_empty());

    root.put("/alice/later", "", Some(PutOptions::new().with_lease(ids[0]))).await.unwrap();
    root.put("/alice/unleased", "", None).await.unwrap();
    // The member that granted the leases knows their holder, even if its peers are slow.
    let ctl = Ctl::etcdctl(Flavour::Quorate, &[cluster.members()[1].endpoint()]).unwrap();
    let arguments = ["lease", "holders", "/alice/", "--user=root:secret", "--command-timeout=60s", "-wjson"];
    let report: Value = serde_json::from_str(&ctl.run(&arguments).await.unwrap().success().unwrap()).unwrap();
    let keys = Vec::from_iter(report["keys"].as_array().unwrap().iter().map(|row| row["key"].as_str().unwrap()));
    assert_eq!(keys, ["/alice/lock", "/alice/other", "/alice/later"]);
    assert_eq!(report["keys"][0]["user"], "root");
}
