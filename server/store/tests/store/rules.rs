//! The rules that changed between etcd's releases. The e2e tests compare only one patch release of each series.

use quorate_proto::authpb::{Permission, permission::Type};
use quorate_store::apply::Rules;
use quorate_store::auth::Caller;

use super::*;

macro_rules! request {
    ($field:ident: $message:expr) => {
        pb::InternalRaftRequest { $field: Some($message), ..Default::default() }
    };
}

/// Returns a store in which `app` may write the key `a`, and lease 1 has the key `z`.
fn secured((minor, patch): (u32, u32)) -> TestStore {
    let mut store = TestStore::in_memory();
    store.writer.set_rules(Rules::Etcd { minor, patch });
    let mut requests = vec![grant(1), put_leased("z", "", 1)];
    for name in ["root", "app"] {
        requests.push(request!(auth_user_add: pb::AuthUserAddRequest { name: name.into(), ..Default::default() }));
        requests.push(request!(auth_role_add: pb::AuthRoleAddRequest { name: name.into() }));
        let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        requests.push(request!(auth_user_grant_role: grant));
    }
    requests.extend([permit("a"), request!(auth_enable: pb::AuthEnableRequest {})]);
    assert!(store.apply_all(requests).iter().all(Result::is_ok));
    store
}

fn permit(key: &str) -> pb::InternalRaftRequest {
    let perm = Some(Permission { perm_type: Type::Write as i32, key: bytes(key), range_end: Bytes::new() });
    request!(auth_role_grant_permission: pb::AuthRoleGrantPermissionRequest { name: "app".into(), perm })
}

fn by(user: &str, auth_revision: u64, request: pb::InternalRaftRequest) -> pb::InternalRaftRequest {
    pb::InternalRaftRequest {
        header: Some(pb::RequestHeader { id: 0, username: user.into(), auth_revision }),
        ..request
    }
}

fn txn_by_app(success: Vec<pb::RequestOp>) -> pb::InternalRaftRequest {
    by("app", u64::MAX, request!(txn: pb::TxnRequest { success, ..Default::default() }))
}

fn nested_put(key: &str) -> pb::InternalRaftRequest {
    txn_by_app(vec![op(Request::RequestTxn(pb::TxnRequest { success: vec![put_op(key, "")], ..Default::default() }))])
}

#[test]
fn outcome_of_request_depends_on_release() {
    let no_space = || request!(alarm: pb::AlarmRequest { action: 1, member_id: 1, alarm: 1 });
    let leased = op(Request::RequestPut(put_leased("a", "", 1).put.unwrap()));
    let future = range_op(pb::RangeRequest { revision: 99, ..range("z", "") });
    for (requests, accepting, rejecting) in [
        (vec![nested_put("z")], vec![(5, 27), (6, 8)], vec![(5, 28), (6, 9), (7, 0)]),
        (vec![txn_by_app(vec![leased])], vec![(5, 29), (6, 10)], vec![(5, 30), (6, 11), (7, 0)]),
        (vec![txn_by_app(vec![future, put_op("a", "")])], vec![(5, 33), (6, 14)], vec![(7, 0)]),
        (vec![no_space(), nested_put("a")], vec![(5, 32), (6, 13), (7, 0)], vec![(5, 33), (6, 14), (7, 1)]),
        (vec![no_space(), delete("z", "")], vec![(5, 33)], vec![(6, 0)]),
        (vec![by("root", 1, revoke(1))], vec![(5, 10), (6, 0)], vec![(5, 9)]),
        (vec![by("root", 1, permit(""))], vec![(5, 7)], vec![(5, 8)]),
    ] {
        for release in accepting.iter().chain(&rejecting) {
            let outcome = secured(*release).apply_all(requests.clone()).pop().unwrap();
            assert_eq!(outcome.is_ok(), accepting.contains(release), "{release:?}: {outcome:?} for {requests:?}");
        }
    }
}

#[test]
fn keeping_value_of_deleted_key_is_fatal() {
    let keep = op(Request::RequestPut(pb::PutRequest { key: bytes("z"), ignore_value: true, ..Default::default() }));
    let payload = Payload::Request(Box::new(by("root", u64::MAX, txn_by_app(vec![delete_op("a", "\0"), keep]))));
    let result = secured((7, 0)).writer.apply(vec![Entry { position: Position::new(2, 99), payload }]);
    assert!(matches!(result, Err(Error::CrashesEtcd { index: 99, .. })));
}

#[test]
fn permission_with_empty_key_is_refused_before_proposal_and_applied_as_in_earlier_releases() {
    let mut store = secured((5, 7));
    let perm = Some(Permission { perm_type: Type::Write as i32, key: Bytes::new(), range_end: bytes("\0") });
    let grant = request!(auth_role_grant_permission: pb::AuthRoleGrantPermissionRequest { name: "app".into(), perm });
    assert!(store.apply_all(vec![by("root", 1, grant)])[0].is_ok());
    let write = txn_by_app(vec![put_op("z", "")]);
    assert!(store.apply_all(vec![write.clone()])[0].is_err());
    store.writer.set_rules(Rules::Native);
    assert!(store.store.check_request(&Caller::from_header(write.header.clone()), &write).is_err());
    assert!(store.apply_all(vec![write])[0].is_ok());
}
