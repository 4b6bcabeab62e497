//! Lock and Election RPCs with invalid names, leases and leader keys.

use quorate_proto::etcdserverpb as pb;
use quorate_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};

use super::{Recorder, TOO_LARGE_BYTES, assert_matches_etcd};

const LOCK: &str = "v3lockpb.Lock/Lock";
const UNLOCK: &str = "v3lockpb.Lock/Unlock";
const CAMPAIGN: &str = "v3electionpb.Election/Campaign";
const PROCLAIM: &str = "v3electionpb.Election/Proclaim";
const RESIGN: &str = "v3electionpb.Election/Resign";
const LEADER: &str = "v3electionpb.Election/Leader";
const LEASES: [i64; 3] = [7, -5, i64::MIN];

fn huge() -> prost::bytes::Bytes {
    vec![b'n'; TOO_LARGE_BYTES].into()
}

/// Records lock keys and leader keys, which contain the lease ID. Clients rely on their format, so it must match
/// etcd's.
async fn record_keys(recorder: &mut Recorder) {
    for id in LEASES {
        recorder.call("etcdserverpb.Lease/LeaseGrant", &id.to_string(), pb::LeaseGrantRequest { id, ttl: 600 }).await;
        let request = LockRequest { name: "l".into(), lease: id };
        let lock: LockResponse = recorder.wire.unary(LOCK, &[], &request).await;
        recorder.lines.push((format!("the lock of {id}"), format!("{:?}", lock.key)));
        recorder.call(UNLOCK, "a lock", UnlockRequest { key: lock.key }).await;
        let request = CampaignRequest { name: "e".into(), lease: id, value: "".into() };
        let won: CampaignResponse = recorder.wire.unary(CAMPAIGN, &[], &request).await;
        let leader = won.leader.unwrap();
        recorder.lines.push((format!("the leadership of {id}"), format!("{:?} {:?}", leader.key, leader.name)));
        recorder.call(PROCLAIM, "nothing", ProclaimRequest { leader: Some(leader.clone()), value: "".into() }).await;
        let other = LeaderKey { rev: leader.rev - 1, ..leader.clone() };
        recorder
            .call(PROCLAIM, "an old leadership", ProclaimRequest { leader: Some(other.clone()), value: "v".into() })
            .await;
        recorder.call(RESIGN, "an old leadership", ResignRequest { leader: Some(other) }).await;
        let other = LeaderKey { lease: 999, ..leader.clone() };
        recorder.call(PROCLAIM, "another's lease", ProclaimRequest { leader: Some(other), value: "v".into() }).await;
        let other = LeaderKey { name: "other".into(), lease: 999, ..leader };
        recorder.call(RESIGN, "another's leadership", ResignRequest { leader: Some(other) }).await;
    }
}

/// Deletes all keys, which releases all locks and resigns all election leaders.
async fn release_all(recorder: &mut Recorder) {
    let all = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    recorder.call("etcdserverpb.KV/DeleteRange", "everything", all).await;
}

async fn send_cases(recorder: &mut Recorder) {
    for (name, key) in [("no name", "".into()), ("a zero", "\0".into()), ("a huge name", huge())] {
        for lease in [0, 999, -1] {
            let name = format!("{name}, lease {lease}");
            recorder.call(LOCK, &name, LockRequest { name: key.clone(), lease }).await;
            release_all(recorder).await;
            let request = CampaignRequest { name: key.clone(), lease, value: "v".into() };
            recorder.call(CAMPAIGN, &name, request).await;
            release_all(recorder).await;
        }
        recorder.call(UNLOCK, name, UnlockRequest { key: key.clone() }).await;
        recorder.call(LEADER, name, LeaderRequest { name: key.clone() }).await;
    }
    recorder.call(LEADER, "nobody", LeaderRequest { name: "nobody".into() }).await;
    recorder.call(CAMPAIGN, "a huge value", CampaignRequest { name: "v".into(), lease: 0, value: huge() }).await;
    let leaders = [
        ("none", None),
        ("an empty one", Some(LeaderKey::default())),
        ("a missing key", Some(LeaderKey { name: "e".into(), key: "e/1".into(), rev: 1, lease: 0 })),
        (
            "a missing key with an unknown lease",
            Some(LeaderKey { key: "e/1".into(), lease: 999, ..Default::default() }),
        ),
        ("a negative revision", Some(LeaderKey { key: "e/1".into(), rev: -1, ..Default::default() })),
        ("a huge key", Some(LeaderKey { key: huge(), ..Default::default() })),
    ];
    for (name, leader) in leaders {
        recorder.call(PROCLAIM, name, ProclaimRequest { leader: leader.clone(), value: "v".into() }).await;
        recorder.call(RESIGN, name, ResignRequest { leader }).await;
    }
}

#[tokio::test]
async fn invalid_lock_and_election_requests_match_etcd() {
    assert_matches_etcd(20, send_cases).await;
}

#[tokio::test]
async fn lock_and_leader_keys_match_etcd_for_any_lease_id() {
    assert_matches_etcd(3, record_keys).await;
}
