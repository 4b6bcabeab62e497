//! Differential test of RBAC: six callers send every RPC, and every KV operation also inside transactions and nested
//! transactions. The responses must match etcd's.

use std::fmt::Write as _;

use futures::StreamExt;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_proto::authpb::permission::Type;
use quorate_proto::authpb::{Permission, UserAddOptions};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::{self as pb, compare, watch_request::RequestUnion};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

/// `nobody` has no token, `forger` has a forged token, and `outsider` is a user without roles. `reader` and `writer`
/// have permissions on the prefix `k`. Only root may access the prefix `z`.
const CALLERS: [&str; 6] = ["nobody", "forger", "outsider", "reader", "writer", "root"];
/// ID of the lease that the key `z1` is attached to.
const LEASE_OF_Z: i64 = 100;
/// ID of the lease that the key `k9` is attached to.
const LEASE_OF_K: i64 = 200;

struct Caller {
    channel: Channel,
    token: Option<String>,
}

impl Caller {
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        request
    }
}

/// Sends an RPC and formats the result as one line: a summary of the response, or the status code and message.
macro_rules! rpc {
    ($caller:expr, $client:ident.$method:ident, $message:expr) => {
        rpc!($caller, $client.$method, $message, |_| String::new())
    };
    ($caller:expr, $client:ident.$method:ident, $message:expr, $shown:expr) => {
        format_result(
            $client::new($caller.channel.clone())
                .$method($caller.request($message))
                .await
                .map(tonic::Response::into_inner),
            $shown,
        )
    };
}

fn format_result<T>(response: Result<T, Status>, summarize: impl FnOnce(T) -> String) -> String {
    match response {
        Ok(response) => format!("ok {}", summarize(response)),
        Err(status) => format!("{:?}: {}", status.code(), status.message()),
    }
}

fn put(key: &str, prev_kv: bool, lease: i64) -> Op {
    Op::RequestPut(pb::PutRequest {
        key: key.to_owned().into(),
        value: "v".into(),
        prev_kv,
        lease,
        ..Default::default()
    })
}

fn range(key: &str, end: &str) -> Op {
    let (key, range_end) = (key.to_owned().into(), end.to_owned().into());
    Op::RequestRange(pb::RangeRequest { key, range_end, ..Default::default() })
}

fn delete(key: &str, end: &str, prev_kv: bool) -> Op {
    let (key, range_end) = (key.to_owned().into(), end.to_owned().into());
    Op::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv })
}

fn operations() -> Vec<(&'static str, Op)> {
    vec![
        ("range k1", range("k1", "")),
        ("range z1", range("z1", "")),
        ("range k", range("k", "l")),
        ("range part of k", range("k1", "k3")),
        ("range more than k", range("a", "l")),
        ("range all", range("\0", "\0")),
        ("range nothing", range("k3", "k1")),
        (
            "range serializable",
            Op::RequestRange(pb::RangeRequest { key: "z1".into(), serializable: true, ..Default::default() }),
        ),
        (
            "count z",
            Op::RequestRange(pb::RangeRequest {
                key: "z".into(),
                range_end: "zz".into(),
                count_only: true,
                ..Default::default()
            }),
        ),
        ("put k1", put("k1", false, 0)),
        ("put z1", put("z2", false, 0)),
        ("put k1, previous", put("k1", true, 0)),
        ("put k1 on a lease of k", put("k1", false, LEASE_OF_K)),
        ("put k1 on a lease of z", put("k1", false, LEASE_OF_Z)),
        ("put k1 on an unknown lease", put("k1", false, 999)),
        ("delete k1", delete("k1", "", false)),
        ("delete k1, previous", delete("k1", "", true)),
        ("delete z2", delete("z2", "", false)),
        ("delete part of k", delete("k2", "k5", false)),
        ("delete more than k", delete("k2", "z", false)),
    ]
}

fn txn(compare: Vec<pb::Compare>, success: Vec<Op>, failure: Vec<Op>) -> pb::TxnRequest {
    let ops = |ops: Vec<Op>| ops.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { compare, success: ops(success), failure: ops(failure) }
}

fn version_compare(key: &str, end: &str) -> pb::Compare {
    pb::Compare {
        result: compare::CompareResult::Greater as i32,
        target: compare::CompareTarget::Version as i32,
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
        target_union: Some(compare::TargetUnion::Version(-1)),
    }
}

async fn send_op(caller: &Caller, op: Op) -> String {
    match op {
        Op::RequestRange(request) => {
            rpc!(caller, KvClient.range, request, |found: pb::RangeResponse| format!(
                "{} of {}",
                found.kvs.len(),
                found.count
            ))
        }
        Op::RequestPut(request) => {
            rpc!(caller, KvClient.put, request, |put: pb::PutResponse| format!("{:?}", put.prev_kv.is_some()))
        }
        Op::RequestDeleteRange(request) => {
            rpc!(caller, KvClient.delete_range, request, |deleted: pb::DeleteRangeResponse| {
                format!("{} {}", deleted.deleted, deleted.prev_kvs.len())
            })
        }
        Op::RequestTxn(request) => {
            rpc!(caller, KvClient.txn, request, |txn: pb::TxnResponse| format!(
                "{} {}",
                txn.succeeded,
                txn.responses.len()
            ))
        }
    }
}

async fn call_kv(caller: &Caller, transcript: &mut Transcript) {
    for (name, op) in operations() {
        transcript.add(name, send_op(caller, op.clone()).await);
        let one = txn(vec![], vec![op.clone()], vec![]);
        transcript.add(&format!("{name}, in a transaction"), send_op(caller, Op::RequestTxn(one.clone())).await);
        let other = txn(vec![], vec![], vec![op]);
        transcript.add(&format!("{name}, on the other branch"), send_op(caller, Op::RequestTxn(other.clone())).await);
        let nested = txn(vec![], vec![Op::RequestTxn(one)], vec![Op::RequestTxn(other)]);
        transcript.add(&format!("{name}, nested"), send_op(caller, Op::RequestTxn(nested)).await);
    }
    for (name, key, end) in [("k1", "k1", ""), ("z1", "z1", ""), ("k", "k", "l"), ("all", "\0", "\0")] {
        let compared = txn(vec![version_compare(key, end)], vec![], vec![]);
        transcript.add(&format!("compare {name}"), send_op(caller, Op::RequestTxn(compared.clone())).await);
        let nested = txn(vec![], vec![Op::RequestTxn(compared)], vec![]);
        transcript.add(&format!("compare {name}, nested"), send_op(caller, Op::RequestTxn(nested)).await);
    }
    let compaction = pb::CompactionRequest { revision: 2, physical: false };
    transcript.add("compact", rpc!(caller, KvClient.compact, compaction));
}

async fn call_lease(caller: &Caller, transcript: &mut Transcript) {
    let grant = pb::LeaseGrantRequest { id: 0, ttl: 600 };
    transcript.add("lease grant", rpc!(caller, LeaseClient.lease_grant, grant));
    for (name, id) in [("k", LEASE_OF_K), ("z", LEASE_OF_Z), ("nothing", 999)] {
        for keys in [false, true] {
            let request = pb::LeaseTimeToLiveRequest { id, keys };
            let summarize = |lease: pb::LeaseTimeToLiveResponse| format!("{} {}", lease.granted_ttl, lease.keys.len());
            transcript.add(
                &format!("lease of {name}, keys {keys}"),
                rpc!(caller, LeaseClient.lease_time_to_live, request, summarize),
            );
        }
        transcript.add(&format!("keep alive lease of {name}"), keep_alive(caller, id).await);
    }
    let summarize = |leases: pb::LeaseLeasesResponse| format!("{}", leases.leases.len() > 1);
    transcript.add("leases", rpc!(caller, LeaseClient.lease_leases, pb::LeaseLeasesRequest {}, summarize));
}

async fn keep_alive(caller: &Caller, id: i64) -> String {
    let requests = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]);
    let first_response = async {
        let responses = LeaseClient::new(caller.channel.clone()).lease_keep_alive(caller.request(requests)).await?;
        responses.into_inner().message().await
    };
    format_result(first_response.await, |response| format!("{}", response.map_or(-1, |response| response.ttl)))
}

async fn call_watch(caller: &Caller, transcript: &mut Transcript) {
    for (name, key, end) in [("k1", "k1", ""), ("k", "k", "l"), ("z1", "z1", ""), ("all", "", "\0"), ("more", "a", "l")]
    {
        let create = pb::WatchCreateRequest { key: key.into(), range_end: end.into(), ..Default::default() };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = futures::stream::iter([create]).chain(futures::stream::pending());
        let first_response = async {
            let responses = WatchClient::new(caller.channel.clone()).watch(caller.request(requests)).await?;
            responses.into_inner().message().await
        };
        let summarize = |response: Option<pb::WatchResponse>| {
            let response = response.unwrap_or_default();
            format!("{} {} {} {}", response.created, response.canceled, response.watch_id, response.cancel_reason)
        };
        transcript.add(&format!("watch {name}"), format_result(first_response.await, summarize));
    }
}

async fn call_maintenance(caller: &Caller, transcript: &mut Transcript) {
    let alarm = |action: AlarmAction| pb::AlarmRequest { action: action as i32, ..Default::default() };
    transcript.add("alarms", rpc!(caller, MaintenanceClient.alarm, alarm(AlarmAction::Get)));
    transcript.add("disarm", rpc!(caller, MaintenanceClient.alarm, alarm(AlarmAction::Deactivate)));
    transcript.add("arm nothing", rpc!(caller, MaintenanceClient.alarm, alarm(AlarmAction::Activate)));
    transcript.add("status", rpc!(caller, MaintenanceClient.status, pb::StatusRequest {}));
    transcript.add("defragment", rpc!(caller, MaintenanceClient.defragment, pb::DefragmentRequest {}));
    transcript.add("hash", rpc!(caller, MaintenanceClient.hash, pb::HashRequest {}));
    transcript.add("hash of keys", rpc!(caller, MaintenanceClient.hash_kv, pb::HashKvRequest { revision: 0 }));
    transcript.add("move leader", rpc!(caller, MaintenanceClient.move_leader, pb::MoveLeaderRequest { target_id: 1 }));
    let snapshot = async {
        let chunks =
            MaintenanceClient::new(caller.channel.clone()).snapshot(caller.request(pb::SnapshotRequest {})).await?;
        chunks.into_inner().message().await
    };
    transcript.add("snapshot", format_result(snapshot.await, |chunk| format!("{}", chunk.is_some())));
}

async fn call_cluster(caller: &Caller, transcript: &mut Transcript) {
    for linearizable in [false, true] {
        let request = pb::MemberListRequest { linearizable };
        transcript.add("member list", rpc!(caller, ClusterClient.member_list, request));
    }
    let peer_ur_ls = vec!["http://127.0.0.1:1".to_owned()];
    let update = pb::MemberUpdateRequest { id: 1, peer_ur_ls: peer_ur_ls.clone() };
    transcript.add("member update", rpc!(caller, ClusterClient.member_update, update));
    transcript.add("member remove", rpc!(caller, ClusterClient.member_remove, pb::MemberRemoveRequest { id: 1 }));
    transcript.add("member promote", rpc!(caller, ClusterClient.member_promote, pb::MemberPromoteRequest { id: 1 }));
    let add = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
    transcript.add("member add", rpc!(caller, ClusterClient.member_add, add));
}

async fn call_auth(name: &str, caller: &Caller, transcript: &mut Transcript) {
    let text = str::to_owned;
    transcript.add(
        "auth status",
        rpc!(caller, AuthClient.auth_status, pb::AuthStatusRequest {}, |status: pb::AuthStatusResponse| {
            format!("{} {}", status.enabled, status.auth_revision)
        }),
    );
    transcript.add("auth enable", rpc!(caller, AuthClient.auth_enable, pb::AuthEnableRequest {}));
    let add = pb::AuthUserAddRequest { name: format!("made-by-{name}"), password: text("p"), ..Default::default() };
    transcript.add("user add", rpc!(caller, AuthClient.user_add, add));
    for other in [name, "outsider", "root", "missing"] {
        let get = pb::AuthUserGetRequest { name: text(other) };
        let summarize = |user: pb::AuthUserGetResponse| user.roles.join(" ");
        transcript.add(&format!("user get {other}"), rpc!(caller, AuthClient.user_get, get, summarize));
    }
    let summarize = |users: pb::AuthUserListResponse| users.users.join(" ");
    transcript.add("user list", rpc!(caller, AuthClient.user_list, pb::AuthUserListRequest {}, summarize));
    let delete = pb::AuthUserDeleteRequest { name: text("missing") };
    transcript.add("user delete", rpc!(caller, AuthClient.user_delete, delete));
    let password =
        pb::AuthUserChangePasswordRequest { name: text("missing"), password: text("p"), ..Default::default() };
    transcript.add("user passwd", rpc!(caller, AuthClient.user_change_password, password));
    let own = pb::AuthUserChangePasswordRequest { name: text(name), password: text("p"), ..Default::default() };
    if name != "root" {
        transcript.add("user passwd of its own", rpc!(caller, AuthClient.user_change_password, own));
    }
    let grant = pb::AuthUserGrantRoleRequest { user: text("outsider"), role: text("missing") };
    transcript.add("grant role", rpc!(caller, AuthClient.user_grant_role, grant));
    let revoke = pb::AuthUserRevokeRoleRequest { name: text("outsider"), role: text("missing") };
    transcript.add("revoke role", rpc!(caller, AuthClient.user_revoke_role, revoke));
    transcript
        .add("role add", rpc!(caller, AuthClient.role_add, pb::AuthRoleAddRequest { name: format!("made-by-{name}") }));
    for role in ["reads-k", "writes-k", "root", "missing"] {
        let summarize = |role: pb::AuthRoleGetResponse| format!("{:?}", role.perm);
        let get = pb::AuthRoleGetRequest { role: text(role) };
        transcript.add(&format!("role get {role}"), rpc!(caller, AuthClient.role_get, get, summarize));
    }
    let summarize = |roles: pb::AuthRoleListResponse| roles.roles.join(" ");
    transcript.add("role list", rpc!(caller, AuthClient.role_list, pb::AuthRoleListRequest {}, summarize));
    transcript
        .add("role delete", rpc!(caller, AuthClient.role_delete, pb::AuthRoleDeleteRequest { role: text("missing") }));
    let perm = Some(Permission { perm_type: Type::Read as i32, key: "a".into(), range_end: "b".into() });
    let grant = pb::AuthRoleGrantPermissionRequest { name: text("missing"), perm };
    transcript.add("grant permission", rpc!(caller, AuthClient.role_grant_permission, grant));
    let revoke = pb::AuthRoleRevokePermissionRequest { role: text("missing"), key: "a".into(), range_end: "b".into() };
    transcript.add("revoke permission", rpc!(caller, AuthClient.role_revoke_permission, revoke));
    for (user, password) in [("outsider", "wrong"), ("missing", "p"), ("locked", "p"), ("", "")] {
        let request = pb::AuthenticateRequest { name: text(user), password: text(password) };
        transcript.add(&format!("authenticate {user}"), rpc!(caller, AuthClient.authenticate, request));
    }
}

/// The result of every RPC, labelled with its caller and test case.
#[derive(Default)]
struct Transcript {
    caller: &'static str,
    lines: Vec<(String, String)>,
}

impl Transcript {
    fn add(&mut self, name: &str, response: String) {
        self.lines.push((format!("{}: {name}", self.caller), response));
    }
}

async fn set_up_auth(root: &Caller) {
    let text = str::to_owned;
    let mut client = AuthClient::new(root.channel.clone());
    for user in ["root", "outsider", "reader", "writer"] {
        let add = pb::AuthUserAddRequest { name: text(user), password: format!("{user}!"), ..Default::default() };
        client.user_add(add).await.unwrap();
    }
    let options = Some(UserAddOptions { no_password: true });
    client.user_add(pb::AuthUserAddRequest { name: text("locked"), options, ..Default::default() }).await.unwrap();
    for (role, kind, user) in [("reads-k", Type::Read, "reader"), ("writes-k", Type::Write, "writer")] {
        client.role_add(pb::AuthRoleAddRequest { name: text(role) }).await.unwrap();
        let perm = Some(Permission { perm_type: kind as i32, key: "k".into(), range_end: "l".into() });
        client.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: text(role), perm }).await.unwrap();
        client.user_grant_role(pb::AuthUserGrantRoleRequest { user: text(user), role: text(role) }).await.unwrap();
    }
    client.user_grant_role(pb::AuthUserGrantRoleRequest { user: text("root"), role: text("root") }).await.unwrap();
    let mut leases = LeaseClient::new(root.channel.clone());
    for id in [LEASE_OF_Z, LEASE_OF_K] {
        leases.lease_grant(pb::LeaseGrantRequest { id, ttl: 600 }).await.unwrap();
    }
    for (key, lease) in [("z1", LEASE_OF_Z), ("k9", LEASE_OF_K), ("k1", 0), ("k2", 0)] {
        send_op(root, put(key, false, lease)).await;
    }
    client.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
}

async fn token_of(channel: &Channel, name: &str) -> Option<String> {
    match name {
        "nobody" => None,
        "forger" => Some("AAAAAAAAAAAAAAAA.3".to_owned()),
        name => {
            let request = pb::AuthenticateRequest { name: name.to_owned(), password: format!("{name}!") };
            Some(AuthClient::new(channel.clone()).authenticate(request).await.unwrap().into_inner().token)
        }
    }
}

async fn record_responses(flavour: Flavour) -> Vec<(String, String)> {
    let server = Cluster::single(flavour).await.unwrap();
    let channel = Endpoint::from_shared(format!("http://{}", server.endpoints()[0])).unwrap().connect().await.unwrap();
    set_up_auth(&Caller { channel: channel.clone(), token: None }).await;
    let mut transcript = Transcript::default();
    for name in CALLERS {
        transcript.caller = name;
        let caller = Caller { channel: channel.clone(), token: token_of(&channel, name).await };
        call_kv(&caller, &mut transcript).await;
        call_lease(&caller, &mut transcript).await;
        call_watch(&caller, &mut transcript).await;
        call_maintenance(&caller, &mut transcript).await;
        call_auth(name, &caller, &mut transcript).await;
        call_cluster(&caller, &mut transcript).await;
        for id in [LEASE_OF_Z, 999] {
            let revoke = pb::LeaseRevokeRequest { id };
            transcript.add(&format!("revoke lease {id}"), rpc!(caller, LeaseClient.lease_revoke, revoke));
        }
        if name != "root" {
            transcript.add("auth disable", rpc!(caller, AuthClient.auth_disable, pb::AuthDisableRequest {}));
        }
    }
    transcript.lines
}

#[tokio::test]
async fn authorization_matches_etcd_for_every_rpc_and_caller() {
    let expected = record_responses(Flavour::Upstream).await;
    let got = record_responses(Flavour::under_test()).await;
    assert!(expected.len() > 6 * 140, "{} calls", expected.len());
    assert_eq!(expected.len(), got.len());
    let mut differences = String::new();
    for ((name, expected), (_, got)) in expected.iter().zip(&got).filter(|(one, other)| one != other) {
        let _ = writeln!(differences, "{name}\n  expected {expected}\n  got      {got}");
    }
    assert!(differences.is_empty(), "{differences}");
}
