//! Invalid Auth RPCs, with authentication disabled and enabled.

use prost::Message;
use quorate_proto::authpb::{Permission, UserAddOptions};
use quorate_proto::etcdserverpb as pb;

use super::raw_client::framed;
use super::{Recorder, TOO_LARGE_BYTES, UNKNOWN_ENUM_VALUE, assert_matches_etcd};

/// One byte more than bcrypt accepts.
const TOO_LONG_PASSWORD_BYTES: usize = 73;

/// The method, test case name and framed message of an RPC.
type Call = (&'static str, String, Vec<u8>);

fn call(method: &'static str, name: impl Into<String>, request: impl Message) -> Call {
    (method, name.into(), framed(&request))
}

/// Returns invalid and unusual user or role names, each with a description.
fn names() -> [(&'static str, String); 5] {
    let huge = "n".repeat(TOO_LARGE_BYTES);
    [("no name", ""), ("a zero", "\0"), ("lines", "a\nb"), ("missing", "missing"), ("a huge name", &huge)]
        .map(|(name, text)| (name, text.to_owned()))
}

fn user_calls() -> Vec<Call> {
    let add = |name: &str, password: String, no_password: Option<bool>| pb::AuthUserAddRequest {
        name: name.to_owned(),
        password,
        options: no_password.map(|no_password| UserAddOptions { no_password }),
        hashed_password: String::new(),
    };
    let text = str::to_owned;
    let mut calls = vec![
        call("UserAdd", "empty password", add("u", text(""), None)),
        call("UserAdd", "empty options", add("v", text("p"), Some(false))),
        call("UserAdd", "a password despite no_password", add("w", text("p"), Some(true))),
        call("UserAdd", "a long password", add("x", "p".repeat(TOO_LONG_PASSWORD_BYTES), None)),
        call("UserAdd", "a huge password", add("x", "p".repeat(TOO_LARGE_BYTES), None)),
        call("UserAdd", "no hash", pb::AuthUserAddRequest { hashed_password: text("?"), ..add("y", text(""), None) }),
    ];
    for (what, name) in names() {
        if what != "missing" {
            calls.push(call("UserAdd", what, add(&name, text("p"), None)));
            calls.push(call("UserAdd", format!("{what} without password"), add(&name, text(""), Some(true))));
        }
        // Quorate doesn't send `UserGet` through Raft, so only gRPC's message size limit applies to it.
        if what != "a huge name" {
            calls.push(call("UserGet", what, pb::AuthUserGetRequest { name: name.clone() }));
        }
        let role = pb::AuthUserGrantRoleRequest { user: name.clone(), role: text("r") };
        calls.push(call("UserGrantRole", what, role));
        calls.push(call(
            "UserGrantRole",
            format!("{what} to u"),
            pb::AuthUserGrantRoleRequest { user: text("u"), role: name.clone() },
        ));
        let role = pb::AuthUserRevokeRoleRequest { name: name.clone(), role: text("r") };
        calls.push(call("UserRevokeRole", what, role));
        let password =
            pb::AuthUserChangePasswordRequest { name: name.clone(), password: text("q"), ..Default::default() };
        calls.push(call("UserChangePassword", what, password));
        calls.push(call("Authenticate", what, pb::AuthenticateRequest { name: name.clone(), password: text("q") }));
        calls.push(call("UserDelete", what, pb::AuthUserDeleteRequest { name }));
    }
    for (what, name, password, hashed_password) in [
        ("none", "u", text(""), text("")),
        ("no hash", "u", text(""), text("?")),
        ("a long one", "u", "p".repeat(TOO_LONG_PASSWORD_BYTES), text("")),
        ("of a passwordless user", "w", text("p"), text("")),
    ] {
        let request = pb::AuthUserChangePasswordRequest { name: text(name), password, hashed_password };
        calls.push(call("UserChangePassword", what, request));
        calls.push(call("Authenticate", what, pb::AuthenticateRequest { name: text(name), password: text("") }));
    }
    calls
}

fn role_calls() -> Vec<Call> {
    let text = str::to_owned;
    let mut calls = vec![call("RoleAdd", "r", pb::AuthRoleAddRequest { name: text("r") })];
    for (what, name) in names() {
        if what != "missing" {
            calls.push(call("RoleAdd", what, pb::AuthRoleAddRequest { name: name.clone() }));
        }
        if what != "a huge name" {
            calls.push(call("RoleGet", what, pb::AuthRoleGetRequest { role: name.clone() }));
        }
        let perm = Some(Permission { key: "k".into(), ..Default::default() });
        let request = pb::AuthRoleGrantPermissionRequest { name: name.clone(), perm };
        calls.push(call("RoleGrantPermission", what, request));
        let request = pb::AuthRoleRevokePermissionRequest { role: name.clone(), key: "z".into(), range_end: "".into() };
        calls.push(call("RoleRevokePermission", what, request));
        calls.push(call("RoleDelete", what, pb::AuthRoleDeleteRequest { role: name }));
    }
    calls.push(call(
        "RoleGrantPermission",
        "nothing",
        pb::AuthRoleGrantPermissionRequest { name: text("r"), perm: None },
    ));
    for (key, end) in [("", ""), ("", "\0"), ("", "z"), ("b", "a"), ("b", "b"), ("b", "\0"), ("b", "c")] {
        for perm_type in [0, UNKNOWN_ENUM_VALUE, -1] {
            let perm = Some(Permission { perm_type, key: key.into(), range_end: end.into() });
            let request = pb::AuthRoleGrantPermissionRequest { name: text("r"), perm };
            calls.push(call("RoleGrantPermission", format!("{perm_type} from {key:?} to {end:?}"), request));
        }
    }
    calls.push(call("RoleGet", "r", pb::AuthRoleGetRequest { role: text("r") }));
    let request = pb::AuthRoleRevokePermissionRequest { role: text("r"), ..Default::default() };
    calls.push(call("RoleRevokePermission", "no key", request));
    calls
}

async fn send_twice(recorder: &mut Recorder, calls: &[Call]) {
    for (method, name, body) in calls {
        for time in ["once", "again"] {
            recorder.send(&format!("etcdserverpb.Auth/{method}"), &format!("{name}, {time}"), &[], body.clone()).await;
        }
    }
}

/// Checks Quorate's limit on the length of names. etcd has no limit: a longer name crashes it, because bbolt can't
/// store the key.
async fn check_name_limit(recorder: &mut Recorder) {
    let refused = "InvalidArgument: etcdserver: name is too long, 32768 bytes are allowed";
    for (bytes, expected) in [(32_768, "ok"), (32_769, refused)] {
        let name = "n".repeat(bytes);
        let role = pb::AuthRoleAddRequest { name: name.clone() };
        recorder
            .call_quorate_only("etcdserverpb.Auth/RoleAdd", &format!("a name of {bytes} bytes"), role, expected)
            .await;
        let user = pb::AuthUserAddRequest { name, password: "p".to_owned(), ..Default::default() };
        recorder
            .call_quorate_only("etcdserverpb.Auth/UserAdd", &format!("a name of {bytes} bytes"), user, expected)
            .await;
    }
    recorder
        .call_quorate_only("etcdserverpb.Maintenance/Snapshot", "with long names", pb::SnapshotRequest {}, "ok")
        .await;
}

async fn send_cases(recorder: &mut Recorder) {
    let text = str::to_owned;
    let enable = call("AuthEnable", "without root", pb::AuthEnableRequest {});
    let disable = call("AuthDisable", "already disabled", pb::AuthDisableRequest {});
    send_twice(recorder, &[enable.clone(), disable.clone()]).await;
    send_twice(recorder, &role_calls()).await;
    send_twice(recorder, &user_calls()).await;

    let root = pb::AuthUserAddRequest { name: text("root"), password: text("r"), ..Default::default() };
    let all = pb::AuthUserGrantRoleRequest { user: text("root"), role: text("root") };
    send_twice(recorder, &[call("UserAdd", "root", root), enable.clone()]).await;
    send_twice(recorder, &[call("UserGrantRole", "root", all)]).await;
    recorder.send("etcdserverpb.Auth/AuthEnable", "with root", &[], enable.2.clone()).await;
    let login = pb::AuthenticateRequest { name: text("root"), password: text("r") };
    let login: pb::AuthenticateResponse = recorder.wire.unary("etcdserverpb.Auth/Authenticate", &[], &login).await;
    recorder.token = login.token;

    send_twice(recorder, &[enable]).await;
    let all = pb::AuthUserRevokeRoleRequest { name: text("root"), role: text("root") };
    let root = [
        call("UserDelete", "root", pb::AuthUserDeleteRequest { name: text("root") }),
        call("UserRevokeRole", "root", all),
        call("RoleDelete", "root", pb::AuthRoleDeleteRequest { role: text("root") }),
    ];
    send_twice(recorder, &root).await;
    send_twice(recorder, &user_calls()).await;
    check_name_limit(recorder).await;
}

#[tokio::test]
async fn invalid_auth_requests_match_etcd() {
    assert_matches_etcd(100, send_cases).await;
}
