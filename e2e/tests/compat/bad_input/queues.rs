//! Lock and Election RPCs with invalid names, leases and leader keys.

use quorate_proto::etcdserverpb as pb;
use quorate_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};

use super::{Report, TOO_LARGE_BYTES, agree};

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
async fn keys(report: &mut Report) {
    for id in LEASES {
        report.ask("etcdserverpb.Lease/LeaseGrant", &id.to_string(), pb::LeaseGrantRequest { id, ttl: 600 }).await;
        let request = LockRequest { name: "l".into(), lease: id };
        let lock: LockResponse = report.wire.ask(LOCK, &[], &request).await;
        report.lines.push((format!("the lock of {id}"), format!("{:?}", lock.key)));
        report.ask(UNLOCK, "a lock", UnlockRequest { key: lock.key }).await;
        let request = CampaignRequest { name: "e".into(), lease: id, value: "".into() };
        let won: CampaignResponse = report.wire.ask(CAMPAIGN, &[], &request).await;
        let leader = won.leader.unwrap();
        report.lines.push((format!("the leadership of {id}"), format!("{:?} {:?}", leader.key, leader.name)));
        report.ask(PROCLAIM, "nothing", ProclaimRequest { leader: Some(leader.clone()), value: "".into() }).await;
        let other = LeaderKey { rev: leader.rev - 1, ..leader.clone() };
        report
            .ask(PROCLAIM, "an old leadership", ProclaimRequest { leader: Some(other.clone()), value: "v".into() })
            .await;
        report.ask(RESIGN, "an old leadership", ResignRequest { leader: Some(other) }).await;
        let other = LeaderKey { lease: 999, ..leader.clone() };
        report.ask(PROCLAIM, "another's lease", ProclaimRequest { leader: Some(other), value: "v".into() }).await;
        let other = LeaderKey { name: "other".into(), lease: 999, ..leader };
        report.ask(RESIGN, "another's leadership", ResignRequest { leader: Some(other) }).await;
    }
}

/// Deletes all keys, which releases all locks and resigns all election leaders.
async fn leave(report: &mut Report) {
    let all = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    report.ask("etcdserverpb.KV/DeleteRange", "everything", all).await;
}

async fn table(report: &mut Report) {
    for (name, key) in [("no name", "".into()), ("a zero", "\0".into()), ("a huge name", huge())] {
        for lease in [0, 999, -1] {
            let name = format!("{name}, lease {lease}");
            report.ask(LOCK, &name, LockRequest { name: key.clone(), lease }).await;
            leave(report).await;
            let request = CampaignRequest { name: key.clone(), lease, value: "v".into() };
            report.ask(CAMPAIGN, &name, request).await;
            leave(report).await;
        }
        report.ask(UNLOCK, name, UnlockRequest { key: key.clone() }).await;
        report.ask(LEADER, name, LeaderRequest { name: key.clone() }).await;
    }
    report.ask(LEADER, "nobody", LeaderRequest { name: "nobody".into() }).await;
    report.ask(CAMPAIGN, "a huge value", CampaignRequest { name: "v".into(), lease: 0, value: huge() }).await;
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
        report.ask(PROCLAIM, name, ProclaimRequest { leader: leader.clone(), value: "v".into() }).await;
        report.ask(RESIGN, name, ResignRequest { leader }).await;
    }
}

#[tokio::test]
async fn invalid_lock_and_election_requests_match_etcd() {
    agree(20, table).await;
}

#[tokio::test]
async fn lock_and_leader_keys_match_etcd_for_any_lease_id() {
    agree(3, keys).await;
}
