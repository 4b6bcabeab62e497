//! Invalid gRPC metadata, especially auth tokens.

use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb as pb;

use super::raw_client::{Header, framed};
use super::{Recorder, assert_matches_etcd};

const RANGE: &str = "etcdserverpb.KV/Range";

fn headers() -> Vec<(&'static str, Vec<Header<'static>>)> {
    let version = "client-api-version";
    vec![
        ("a version", vec![(version, b"3.7")]),
        ("no version", vec![(version, b"")]),
        ("a version that is no UTF-8", vec![(version, b"\xff")]),
        ("a second version that is no UTF-8", vec![(version, b"3.7"), (version, b"\xff")]),
        ("hasleader in upper case", vec![("hasleader", b"TRUE")]),
        ("two invalid hasleader values", vec![("hasleader", b""), ("hasleader", b"\xff")]),
        ("a long header", vec![("x-long", &[b'x'; 30_000])]),
        ("a header of a megabyte", vec![("x-long", &[b'x'; 1_000_000])]),
        ("time without unit", vec![("grpc-timeout", b"5")]),
        ("time of an unknown unit", vec![("grpc-timeout", b"5x")]),
        ("a negative time", vec![("grpc-timeout", b"-5S")]),
        ("a time too long", vec![("grpc-timeout", b"123456789S")]),
        ("no time", vec![("grpc-timeout", b"0S")]),
        ("a non-UTF-8 timeout", vec![("grpc-timeout", b"\xffS")]),
        ("a long time", vec![("grpc-timeout", b"99999999H")]),
        ("an unknown encoding", vec![("grpc-encoding", b"lzma")]),
        ("no encoding", vec![("grpc-encoding", b"identity")]),
    ]
}

async fn login(recorder: &Recorder, name: &str) -> String {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: "p".to_owned() };
    let response: pb::AuthenticateResponse = recorder.wire.unary("etcdserverpb.Auth/Authenticate", &[], &request).await;
    response.token
}

/// Creates the users `root`, `reader` and `leaver`, and enables authentication. `reader` may read the key `k`.
async fn set_up_auth(recorder: &mut Recorder) {
    let text = str::to_owned;
    for name in ["root", "reader", "leaver"] {
        let user = pb::AuthUserAddRequest { name: text(name), password: text("p"), ..Default::default() };
        recorder.call("etcdserverpb.Auth/UserAdd", name, user).await;
    }
    recorder.call("etcdserverpb.Auth/RoleAdd", "reads", pb::AuthRoleAddRequest { name: text("reads") }).await;
    let perm = Some(Permission { perm_type: 0, key: "k".into(), range_end: "".into() });
    let grant = pb::AuthRoleGrantPermissionRequest { name: text("reads"), perm };
    recorder.call("etcdserverpb.Auth/RoleGrantPermission", "reads", grant).await;
    for (user, role) in [("root", "root"), ("reader", "reads")] {
        let grant = pb::AuthUserGrantRoleRequest { user: text(user), role: text(role) };
        recorder.call("etcdserverpb.Auth/UserGrantRole", user, grant).await;
    }
    recorder.call("etcdserverpb.Auth/AuthEnable", "", pb::AuthEnableRequest {}).await;
    recorder.token = login(recorder, "root").await;
}

async fn send_token_cases(recorder: &mut Recorder) {
    set_up_auth(recorder).await;
    let (reader, leaver) = (login(recorder, "reader").await, login(recorder, "leaver").await);
    let delete = pb::AuthUserDeleteRequest { name: "leaver".to_owned() };
    recorder.call("etcdserverpb.Auth/UserDelete", "one with a token", delete).await;
    let (reader, leaver) = (reader.as_bytes(), leaver.as_bytes());
    let (prefixed, uppercase) = ([b"Bearer ", reader].concat(), [b"BEARER ", reader].concat());
    let tokens: Vec<(&str, Vec<Header<'_>>)> = vec![
        ("a token", vec![("token", reader)]),
        ("a token with a word before it", vec![("token", &prefixed)]),
        ("a token with another word before it", vec![("token", &uppercase)]),
        ("a token for HTTP", vec![("authorization", &prefixed)]),
        ("no token", vec![("x-token", reader)]),
        ("an empty token", vec![("token", b"")]),
        ("a word without token", vec![("authorization", b"Bearer ")]),
        ("an empty token and a good one", vec![("token", b""), ("token", reader)]),
        ("a good token and an empty one", vec![("token", reader), ("token", b"")]),
        ("an empty token and a good one for HTTP", vec![("token", b""), ("authorization", reader)]),
        ("a token without index", vec![("token", b"AAAAAAAAAAAAAAAA")]),
        ("a token without letters", vec![("token", b".1")]),
        ("an unknown token", vec![("token", b"AAAAAAAAAAAAAAAA.1")]),
        ("a token with an overflowing index", vec![("token", b"AAAAAAAAAAAAAAAA.99999999999999999999")]),
        ("a token with too many parts", vec![("token", b"A.1.2.3")]),
        ("a token of another server", vec![("token", b"eyJhbGciOiJub25lIn0.eyJ1c2VybmFtZSI6InJvb3QifQ.")]),
        ("a non-UTF-8 token", vec![("token", b"\xff\xfe")]),
        ("a deleted user's token", vec![("token", leaver)]),
    ];
    let range = |key: &'static str| framed(&pb::RangeRequest { key: key.into(), ..Default::default() });
    let calls = [
        (RANGE, range("k")),
        (RANGE, range("z")),
        ("etcdserverpb.KV/Compact", framed(&pb::CompactionRequest::default())),
        ("etcdserverpb.Lease/LeaseLeases", framed(&pb::LeaseLeasesRequest {})),
        ("etcdserverpb.Lease/LeaseRevoke", framed(&pb::LeaseRevokeRequest { id: 9 })),
        ("etcdserverpb.Lease/LeaseKeepAlive", framed(&pb::LeaseKeepAliveRequest { id: 9 })),
        ("etcdserverpb.Maintenance/Status", framed(&pb::StatusRequest {})),
        ("etcdserverpb.Maintenance/Snapshot", framed(&pb::SnapshotRequest {})),
        ("etcdserverpb.Cluster/MemberList", framed(&pb::MemberListRequest { linearizable: true })),
        ("etcdserverpb.Auth/AuthStatus", framed(&pb::AuthStatusRequest {})),
        ("etcdserverpb.Auth/UserList", framed(&pb::AuthUserListRequest {})),
        ("v3lockpb.Lock/Unlock", framed(&quorate_proto::v3lockpb::UnlockRequest { key: "k".into() })),
    ];
    for (name, headers) in &tokens {
        for (method, body) in &calls {
            recorder.send(method, name, headers, body.clone()).await;
        }
    }
}

async fn send_cases(recorder: &mut Recorder) {
    let range = framed(&pb::RangeRequest { key: "k".into(), ..Default::default() });
    for (name, headers) in headers() {
        recorder.send(RANGE, name, &headers, range.clone()).await;
    }
}

#[tokio::test]
async fn invalid_tokens_are_handled_like_etcd() {
    assert_matches_etcd(100, send_token_cases).await;
}

#[tokio::test]
async fn invalid_headers_are_handled_like_etcd() {
    assert_matches_etcd(5, send_cases).await;
}
