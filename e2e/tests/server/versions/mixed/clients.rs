//! Tests what clients meet in a mixed cluster, and what `etcdctl takeover status` says about them.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::gateway::Gateway;
use quorate_e2e::client::health;
use quorate_proto::etcdserverpb::{self as pb, request_op::Request as Op, watch_request::RequestUnion};
use quorate_proto::takeover::Stage;
use serde_json::{Value, json};
use tonic::Code;

use super::differential::client::{Client, Kv, Watch, rpc};
use super::{Mixed, retry};

const ETCD: usize = 0;
const QUORATE: usize = 1;
/// A lease with a key that only root may access.
const LEASE: i64 = 77;

/// Whether each request passes the permission checks. The first word of its name is the method.
type Verdicts = BTreeMap<&'static str, bool>;

/// Starts etcd and a shadow. The user ann may read `/readable`, and write `/writable`.
async fn start(release: &'static str) -> Mixed {
    let mut mixed = Mixed::start(release, 1, &["--bcrypt-cost=4"]).await;
    mixed.add_learner(QUORATE, Flavour::Quorate).await;
    rpc!(Client::new(&mixed, ETCD), Lease.lease_grant, pb::LeaseGrantRequest { id: LEASE, ttl: 100_000 }).unwrap();
    for line in [
        "put /secret value --lease=4d",
        "user add root:secret",
        "user add ann:secret",
        "role add app",
        "role grant-permission app read /readable",
        "role grant-permission app write /writable",
        "user grant-role ann app",
    ] {
        mixed.etcdctl(ETCD, line).await.success().unwrap();
    }
    mixed
}

async fn status(mixed: &Mixed, user: &str) -> Value {
    let output = mixed.etcdctl(ETCD, &format!("--user={user}:secret takeover status -w json")).await;
    serde_json::from_str(&output.success().unwrap()).unwrap()
}

fn is_permitted<T>(result: tonic::Result<T>) -> bool {
    let Err(error) = result else { return true };
    assert_ne!(error.code(), Code::Unavailable, "{error}");
    !["permission denied", "user name is empty", "invalid auth token"].iter().any(|text| error.message().contains(text))
}

fn txn(op: Op) -> pb::TxnRequest {
    pb::TxnRequest { success: vec![pb::RequestOp { request: Some(op) }], ..Default::default() }
}

/// Where a request would change the cluster, its arguments fail after the permission check.
async fn verdicts(client: &Client) -> Verdicts {
    let mut all = Verdicts::new();
    macro_rules! probe {
        ($($name:literal $service:ident.$method:ident $request:expr;)*) => {
            $(all.insert($name, Box::pin(async { is_permitted(rpc!(client, $service.$method, $request)) }).await);)*
        };
    }
    let put =
        |key: &'static str, lease, prev_kv| pb::PutRequest { key: key.into(), lease, prev_kv, ..Default::default() };
    let range = || pb::RangeRequest { key: "/secret".into(), ..Default::default() };
    probe! {
        "Range" Kv.range range();
        "Put" Kv.put put("/other", 0, false);
        "Put with prev_kv" Kv.put put("/writable", 0, true);
        "DeleteRange" Kv.delete_range pb::DeleteRangeRequest { key: "/other".into(), ..Default::default() };
        "Txn that reads" Kv.txn txn(Op::RequestRange(range()));
        "Txn that writes" Kv.txn txn(Op::RequestPut(put("/other", 0, false)));
        "Txn with nested read" Kv.txn txn(Op::RequestTxn(txn(Op::RequestRange(range()))));
        "Txn with nested put" Kv.txn txn(Op::RequestTxn(txn(Op::RequestPut(put("/other", 0, false)))));
        "Txn with lease" Kv.txn txn(Op::RequestPut(put("/writable", LEASE, false)));
        "Txn with prev_kv" Kv.txn txn(Op::RequestPut(put("/writable", 0, true)));
        "Compact" Kv.compact pb::CompactionRequest { revision: i64::MAX, physical: false };
        "LeaseGrant" Lease.lease_grant pb::LeaseGrantRequest { id: 5, ttl: 1000 };
        "LeaseRevoke" Lease.lease_revoke pb::LeaseRevokeRequest { id: 5 };
        "LeaseTimeToLive" Lease.lease_time_to_live pb::LeaseTimeToLiveRequest { id: LEASE, keys: false };
        "LeaseTimeToLive with keys" Lease.lease_time_to_live pb::LeaseTimeToLiveRequest { id: LEASE, keys: true };
        "LeaseLeases" Lease.lease_leases pb::LeaseLeasesRequest {};
        "MemberList" Cluster.member_list pb::MemberListRequest::default();
        "MemberRemove" Cluster.member_remove pb::MemberRemoveRequest { id: 1 };
        "Status" Maintenance.status pb::StatusRequest {};
        "Alarm list" Maintenance.alarm pb::AlarmRequest::default();
        "Alarm disarm" Maintenance.alarm pb::AlarmRequest { action: 2, member_id: 1, alarm: 1 };
        "Hash" Maintenance.hash pb::HashRequest {};
        "HashKV" Maintenance.hash_kv pb::HashKvRequest::default();
        "Defragment" Maintenance.defragment pb::DefragmentRequest {};
        "MoveLeader" Maintenance.move_leader pb::MoveLeaderRequest { target_id: 1 };
        "Downgrade" Maintenance.downgrade pb::DowngradeRequest::default();
        "AuthStatus" Auth.auth_status pb::AuthStatusRequest {};
        "UserList" Auth.user_list pb::AuthUserListRequest {};
        "UserGet" Auth.user_get pb::AuthUserGetRequest { name: "root".into() };
        "RoleList" Auth.role_list pb::AuthRoleListRequest {};
        "RoleGet" Auth.role_get pb::AuthRoleGetRequest { role: "app".into() };
        "RoleAdd" Auth.role_add pb::AuthRoleAddRequest { name: "app".into() };
    }
    let renewals = stream::iter([pb::LeaseKeepAliveRequest { id: LEASE }]).chain(stream::pending());
    let renewed = async { rpc!(client, Lease.lease_keep_alive, renewals)?.message().await };
    all.insert("LeaseKeepAlive", is_permitted(renewed.await));
    let snapshot = async { rpc!(client, Maintenance.snapshot, pb::SnapshotRequest {})?.message().await };
    all.insert("Snapshot", is_permitted(snapshot.await));
    for (name, key) in [("Watch from a readable key", "/readable"), ("Watch from another key", "/secret")] {
        let create = pb::WatchCreateRequest { key: key.into(), range_end: "\0".into(), ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut responses = rpc!(client, Watch.watch, stream::iter([request]).chain(stream::pending())).unwrap();
        all.insert(name, !responses.message().await.unwrap().unwrap().canceled);
    }
    all
}

/// Returns the verdicts by caller and request.
async fn verdicts_of_all(mixed: &Mixed, at: usize) -> BTreeMap<(&'static str, &'static str), bool> {
    let anonymous = Client::new(mixed, at);
    let (ann, root, mut expired) =
        (anonymous.logged_in("ann").await, anonymous.logged_in("root").await, anonymous.clone());
    expired.token = Some("expired.1".to_owned());
    let mut all = BTreeMap::new();
    for (caller, client) in [("", anonymous), ("expired", expired), ("ann", ann), ("root", root)] {
        all.extend(Box::pin(verdicts(&client)).await.into_iter().map(|(name, verdict)| ((caller, name), verdict)));
    }
    all
}

/// Returns whether a unary error and a stream's error have the fields of etcd 3.5. Authentication must be enabled.
async fn has_legacy_errors(mixed: &Mixed, at: usize) -> [bool; 2] {
    let gateway = Gateway::new(&mixed.member(at).endpoint());
    let unary = gateway.send("POST", "/v3/kv/put", "{}".to_owned()).await.unwrap();
    let stream = gateway.send("POST", "/v3/maintenance/snapshot", "{}".to_owned()).await.unwrap();
    [unary.body.contains(r#""error":"etcdserver: key is not provided""#), stream.body.contains("grpc_code")]
}

async fn permissions_follow(release: &'static str) {
    let mut mixed = start(release).await;
    mixed.promote(QUORATE).await;
    mixed.wait_for_stage(Stage::Mixed).await;
    mixed.etcdctl(ETCD, "auth enable").await.success().unwrap();
    let (etcd, quorate) = (verdicts_of_all(&mixed, ETCD).await, verdicts_of_all(&mixed, QUORATE).await);
    for at in [ETCD, QUORATE] {
        assert_eq!(has_legacy_errors(&mixed, at).await, [release == "3.5"; 2]);
    }
    let (for_root, for_ann) = (status(&mixed, "root").await, status(&mixed, "ann").await);
    let (_, metrics) = mixed.member(QUORATE).get("/metrics").await.unwrap();
    assert_eq!(for_root["inventory"]["agreeing_members"], json!(["m1"]), "{for_root}");
    assert_eq!(for_ann["inventory"]["not_compared"], json!(["users, roles and leases: that needs the role root"]));

    mixed.etcdctl(ETCD, "--user=root:secret auth disable").await.success().unwrap();
    mixed.assert_agreement().await;
    mixed.cluster.transfer_leadership(QUORATE).await.unwrap();
    mixed.remove(ETCD).await;
    mixed.wait_for_stage(Stage::Ready).await;
    retry("authentication", async || mixed.etcdctl(QUORATE, "auth enable").await.success()).await;
    let ready = verdicts_of_all(&mixed, QUORATE).await;
    mixed.etcdctl(QUORATE, "--user=root:secret takeover finalize").await.success().unwrap();
    retry("the finalization", async || {
        let (_, metrics) = mixed.member(QUORATE).get("/metrics").await.unwrap();
        if metrics.contains(r#"quorate_takeover_stage{stage="ready"} 1"#) { Err("the stage is ready") } else { Ok(()) }
    })
    .await;
    let native = verdicts_of_all(&mixed, QUORATE).await;
    assert_eq!(has_legacy_errors(&mixed, QUORATE).await, [false; 2]);
    assert!(!native[&("", "MemberList")] && !native[&("ann", "Compact")] && !native[&("ann", "Txn with nested put")]);

    let mut expected = BTreeSet::new();
    for (key, &is_permitted) in &quorate {
        // For Status and AuthStatus, some releases are stricter than 3.7.
        assert_eq!(is_permitted, etcd[key] || key.1.ends_with("Status") && native[key], "{key:?}");
        // Without an etcd member, nothing gives access to keys without the permission.
        let uses_keys = ["Txn", "Watch", "LeaseTimeToLive with keys"].iter().any(|name| key.1.starts_with(name));
        assert_eq!(ready[key], if uses_keys { native[key] } else { is_permitted }, "{key:?}");
        if is_permitted && !native[key] {
            expected.insert((if key.0 == "expired" { "" } else { key.0 }, key.1.split(' ').next().unwrap()));
        }
    }
    let [rows, sums] = [&for_root, &for_ann].map(|status| status["tolerated_requests"].as_array().unwrap());
    let listed = rows.iter().map(|row| (row["user"].as_str().unwrap(), row["method"].as_str().unwrap()));
    assert_eq!(listed.collect::<BTreeSet<_>>(), expected);
    assert_eq!(for_root["next_step"].as_str().unwrap().contains("fix the clients"), release != "3.7");
    assert!(rows.iter().all(|row| row["address"] != ""));
    assert!(sums.iter().all(|row| row["address"] == "" && row["user"] == ""));
    let total: u64 = sums.iter().map(|row| row["count"].as_u64().unwrap()).sum();
    assert!(metrics.contains(&format!("quorate_takeover_tolerated_requests_total {total}\n")));
}

#[tokio::test]
#[ignore = "needs tools"]
async fn permissions_follow_etcd_3_5_until_finalized() {
    permissions_follow("3.5").await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn permissions_follow_etcd_3_6_until_finalized() {
    permissions_follow("3.6").await;
}

#[tokio::test]
async fn permissions_follow_etcd_3_7_until_finalized() {
    permissions_follow("3.7").await;
}

#[tokio::test]
async fn shadow_refuses_with_code_that_makes_client_move_on() {
    let mixed = start("3.7").await;
    let client = Client::new(&mixed, QUORATE);
    for (version, unary) in [("", Code::Unavailable), ("3.5", Code::Unavailable), ("3.6", Code::FailedPrecondition)] {
        macro_rules! code {
            ($service:ident.$method:ident, $message:expr) => {{
                let (channel, mut request) = client.prepare($message);
                request.metadata_mut().insert("client-api-version", version.parse().unwrap());
                $service::new(channel).$method(request).await.unwrap_err().code()
            }};
        }
        assert_eq!(code!(Kv.range, pb::RangeRequest { key: "a".into(), ..Default::default() }), unary);
        assert_eq!(code!(Kv.put, pb::PutRequest::default()), unary);
        assert_eq!(code!(Watch.watch, stream::pending::<pb::WatchRequest>()), Code::Unavailable);
    }
    let address = mixed.member(QUORATE).client_url().strip_prefix("http://").unwrap().parse().unwrap();
    for path in ["/v3/cluster/member/list", "/v3/lease/keepalive", "/v3/watch"] {
        let (code, body) = health::send("POST", address, path).await.unwrap();
        assert!(code == 503 && body.contains(r#""code":14"#), "{path}: {code} {body}");
    }
    let line = format!("--endpoints={} put key value", mixed.member(ETCD).client_url());
    mixed.etcdctl(QUORATE, &line).await.success().unwrap();

    let gateway = Gateway::new(&mixed.member(QUORATE).endpoint());
    let (headers, body) = ([("user-agent", "Patroni/4.0.5")], r#"{"key":"YQ==","serializable":true}"#);
    let range = || gateway.send_with_headers("POST", "/v3/kv/range", &headers, body.to_owned());
    assert_eq!(range().await.unwrap().code, 307);
    mixed.promote(QUORATE).await;
    retry("Patroni's range", async || match range().await {
        Ok(response) if response.code == 200 => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

#[tokio::test]
async fn status_names_planted_differences_but_no_concurrent_changes() {
    let mut mixed = start("3.7").await;
    let client = Client::new(&mixed, ETCD);
    let change = async move {
        for id in (1..4).cycle() {
            rpc!(client, Lease.lease_grant, pb::LeaseGrantRequest { id, ttl: 1000 }).unwrap();
            rpc!(client, Auth.role_add, pb::AuthRoleAddRequest { name: "brief".into() }).unwrap();
            rpc!(client, Lease.lease_revoke, pb::LeaseRevokeRequest { id }).unwrap();
            rpc!(client, Auth.role_delete, pb::AuthRoleDeleteRequest { role: "brief".into() }).unwrap();
        }
    };
    mixed.wait_for_stage(Stage::Shadow).await;
    let compare = async {
        for _ in 0..10 {
            let text = mixed.etcdctl(QUORATE, "takeover status").await.success().unwrap();
            assert!(text.contains("Users, roles and leases: equal on m1 and m0.\n"), "{text}");
        }
    };
    tokio::select! {
        () = change => {}
        () = compare => {}
    }

    mixed.terminate(ETCD).await;
    mixed.corrupt(ETCD, b"/writable", 1);
    // The row of the lease, whose TTL starts at offset 3.
    mixed.corrupt(ETCD, b"\x08\x4d\x10\xa0\x8d\x06", 3);
    mixed.launch(&[ETCD]).await;
    let parts = [
        r#"Difference: role "app" permits"#,
        "100000 s on m1, but has a TTL of 100001 s on m0",
        "Next: Switch no more",
    ];
    retry("the differences", async || {
        let text = mixed.etcdctl(QUORATE, "takeover status -w table").await.success().unwrap();
        if parts.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
    })
    .await;
}
