//! Invalid KV, Lease and Maintenance RPCs.

use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::etcdserverpb::{self as pb};

use super::{Recorder, TOO_LARGE_BYTES, UNKNOWN_ENUM_VALUE, assert_matches_etcd};

const OPERATIONS_BEYOND_LIMIT: usize = 129;

fn range(key: &'static str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), ..Default::default() }
}

fn ranges() -> Vec<(&'static str, pb::RangeRequest)> {
    vec![
        ("no key", range("")),
        ("no key with an end", pb::RangeRequest { range_end: "z".into(), ..range("") }),
        ("an end before the key", pb::RangeRequest { range_end: "a".into(), ..range("k") }),
        ("a negative limit", pb::RangeRequest { limit: -1, ..range("k") }),
        ("the minimum limit", pb::RangeRequest { limit: i64::MIN, ..range("k") }),
        ("a negative revision", pb::RangeRequest { revision: -1, ..range("k") }),
        ("a future revision", pb::RangeRequest { revision: i64::MAX, ..range("k") }),
        ("an unknown order", pb::RangeRequest { sort_order: UNKNOWN_ENUM_VALUE, ..range("k") }),
        ("an unknown target", pb::RangeRequest { sort_target: UNKNOWN_ENUM_VALUE, ..range("k") }),
        ("a negative order", pb::RangeRequest { sort_order: -1, ..range("k") }),
        ("keys and count alone", pb::RangeRequest { keys_only: true, count_only: true, ..range("k") }),
        ("bounds that contradict", pb::RangeRequest { min_mod_revision: 9, max_mod_revision: 1, ..range("k") }),
        ("negative bounds", pb::RangeRequest { min_mod_revision: -1, max_create_revision: -1, ..range("k") }),
    ]
}

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), ..Default::default() }
}

fn puts() -> Vec<(&'static str, pb::PutRequest)> {
    vec![
        ("no key", put("")),
        ("an unknown lease", pb::PutRequest { lease: 1000, ..put("k") }),
        ("a negative lease", pb::PutRequest { lease: -1, ..put("k") }),
        ("a value to be ignored", pb::PutRequest { value: "v".into(), ignore_value: true, ..put("k") }),
        ("a lease to be ignored", pb::PutRequest { lease: 1, ignore_lease: true, ..put("k") }),
        ("ignore_value on a missing key", pb::PutRequest { ignore_value: true, ..put("missing") }),
        ("too large", pb::PutRequest { value: vec![0; TOO_LARGE_BYTES].into(), ..put("k") }),
    ]
}

fn transactions() -> Vec<(&'static str, pb::TxnRequest)> {
    let op = |request: Op| pb::RequestOp { request: Some(request) };
    let success = |success: Vec<pb::RequestOp>| pb::TxnRequest { success, ..Default::default() };
    let compare = |compare: pb::Compare| pb::TxnRequest { compare: vec![compare], ..Default::default() };
    let compare_k = || pb::Compare { key: "k".into(), ..Default::default() };
    vec![
        ("an operation without content", success(vec![pb::RequestOp { request: None }])),
        ("the same key twice", success(vec![op(Op::RequestPut(put("k"))), op(Op::RequestPut(put("k")))])),
        ("too many operations", success(vec![op(Op::RequestRange(range("k"))); OPERATIONS_BEYOND_LIMIT])),
        ("an operation without key", success(vec![op(Op::RequestPut(put("")))])),
        ("an unknown result", compare(pb::Compare { result: UNKNOWN_ENUM_VALUE, ..compare_k() })),
        ("an unknown target", compare(pb::Compare { target: UNKNOWN_ENUM_VALUE, ..compare_k() })),
        ("a comparison without key", compare(pb::Compare::default())),
        ("a comparison without value", compare(compare_k())),
        ("a comparison's end before its key", compare(pb::Compare { range_end: "a".into(), ..compare_k() })),
        ("a future revision", success(vec![op(Op::RequestRange(pb::RangeRequest { revision: 999, ..range("k") }))])),
    ]
}

async fn send_cases(recorder: &mut Recorder) {
    recorder.call("etcdserverpb.KV/Put", "a key", put("k")).await;
    for (name, request) in ranges() {
        recorder.call("etcdserverpb.KV/Range", name, request.clone()).await;
        recorder.call("etcdserverpb.KV/RangeStream", name, request).await;
    }
    for (name, request) in puts() {
        recorder.call("etcdserverpb.KV/Put", name, request).await;
    }
    for (key, end) in [("", ""), ("", "z"), ("k", "a"), ("missing", "missing")] {
        let request = pb::DeleteRangeRequest { key: key.into(), range_end: end.into(), ..Default::default() };
        recorder.call("etcdserverpb.KV/DeleteRange", &format!("{key:?} to {end:?}"), request).await;
    }
    for (name, request) in transactions() {
        recorder.call("etcdserverpb.KV/Txn", name, request).await;
    }
    for revision in [-1, i64::MIN, i64::MAX] {
        let request = pb::CompactionRequest { revision, physical: false };
        recorder.call("etcdserverpb.KV/Compact", &revision.to_string(), request).await;
    }
    for (id, ttl) in [(1, 0), (2, -1), (3, i64::MAX), (4, i64::MIN), (-5, 60), (i64::MIN, 60), (-5, 60)] {
        let request = pb::LeaseGrantRequest { id, ttl };
        recorder.call("etcdserverpb.Lease/LeaseGrant", &format!("{id} for {ttl}"), request).await;
    }
    for id in [0, -1, 999] {
        recorder.call("etcdserverpb.Lease/LeaseRevoke", &id.to_string(), pb::LeaseRevokeRequest { id }).await;
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        recorder.call("etcdserverpb.Lease/LeaseTimeToLive", &id.to_string(), request).await;
    }
}

async fn send_maintenance_cases(recorder: &mut Recorder) {
    for revision in [-1, 999] {
        let request = pb::HashKvRequest { revision };
        recorder.call("etcdserverpb.Maintenance/HashKV", &revision.to_string(), request).await;
    }
    for target_id in [0, 1, u64::MAX, recorder.members().await[0].id] {
        let name = if target_id < u64::MAX && target_id > 1 { "itself".to_owned() } else { target_id.to_string() };
        recorder.call("etcdserverpb.Maintenance/MoveLeader", &name, pb::MoveLeaderRequest { target_id }).await;
    }
    recorder.call("etcdserverpb.Maintenance/Defragment", "once", pb::DefragmentRequest {}).await;
    recorder.call("etcdserverpb.Maintenance/Defragment", "again", pb::DefragmentRequest {}).await;
    recorder.call("etcdserverpb.Maintenance/Snapshot", "all of it", pb::SnapshotRequest {}).await;
    let request = pb::AlarmRequest { alarm: UNKNOWN_ENUM_VALUE, ..Default::default() };
    recorder.call("etcdserverpb.Maintenance/Alarm", "an unknown one", request).await;
    // This request makes etcd panic.
    let request = pb::AlarmRequest { action: UNKNOWN_ENUM_VALUE, ..Default::default() };
    recorder.call_quorate_only("etcdserverpb.Maintenance/Alarm", "an unknown action", request, "ok").await;
    for (action, version) in [(UNKNOWN_ENUM_VALUE, "3.6.0"), (0, ""), (0, "3"), (1, "3.6.0.0"), (1, "3.99.0"), (2, "")]
    {
        let request = pb::DowngradeRequest { action, version: version.to_owned() };
        recorder.call("etcdserverpb.Maintenance/Downgrade", &format!("{action} {version:?}"), request).await;
    }
}

#[tokio::test]
async fn invalid_kv_and_lease_requests_match_etcd() {
    assert_matches_etcd(25, send_cases).await;
}

#[tokio::test]
async fn invalid_maintenance_requests_match_etcd() {
    assert_matches_etcd(8, send_maintenance_cases).await;
}
