//! Sends random valid and invalid requests to a mixed cluster, and compares the databases of etcd and Quorate.
//!
//! `QUORATE_E2E_OPERATIONS` sets their number per release. `QUORATE_E2E_SEED` determines the requests, but not how
//! those of different clients interleave.

pub(super) mod client;
mod generator;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;

use futures::future::join_all;
use quorate_e2e::binaries::Flavour;
use quorate_format::bbolt::{Reader, Row};
use quorate_proto::etcdserverpb::{self as pb, alarm_request::AlarmAction, request_op::Request as Op};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tonic::Code;

use super::{Mixed, retry};
use client::{Client, PASSWORD, rpc};
use generator::{ALARMS, Generator, USERS, txn_of};

const ETCD: usize = 0;
const QUORATE: usize = 1;
const CLIENTS: u64 = 20;
/// The largest number of requests between two comparisons.
const ROUND: u64 = 5000;
const FLAGS: [&str; 4] = [
    "--unsafe-no-fsync",
    "--bcrypt-cost=4",
    "--log-level=error",
    // A snapshot would hide differences.
    "--snapshot-count=10000000",
];

#[tokio::test]
#[ignore = "needs tools"]
async fn random_requests_have_same_effect_as_in_etcd_3_5() {
    compare_with("3.5").await;
}

#[tokio::test]
#[ignore = "needs tools"]
async fn random_requests_have_same_effect_as_in_etcd_3_6() {
    compare_with("3.6").await;
}

#[tokio::test]
async fn random_requests_have_same_effect_as_in_etcd_3_7() {
    compare_with("3.7").await;
}

async fn compare_with(release: &'static str) {
    let number = |name, default: u64| std::env::var(name).map_or(default, |number| number.parse().unwrap());
    let mut seeds = StdRng::seed_from_u64(number("QUORATE_E2E_SEED", 1));
    // Depending on when it commits, etcd 3.5 authorizes with outdated users from its read buffer. Keep that empty.
    let flags = Vec::from_iter(FLAGS.into_iter().chain((release == "3.5").then_some("--backend-batch-limit=1")));
    let mut mixed = Mixed::start(release, 1, &flags).await;
    mixed.add_learner(QUORATE, Flavour::Quorate).await;
    let mut admin = mixed.client(ETCD).await;
    for user in ["root", "guest"] {
        admin.user_add(user, PASSWORD, None).await.unwrap();
    }
    admin.user_grant_role("root", "root").await.unwrap();
    admin.auth_enable().await.unwrap();

    let operations = number("QUORATE_E2E_OPERATIONS", 2000);
    for done in (0..operations).step_by(ROUND as usize) {
        run_round(&mut mixed, ETCD, ROUND.min(operations - done), &mut seeds).await;
    }

    let root = Client::new(&mixed, ETCD).logged_in("root").await;
    retry("the promotion", async || {
        let promoted = rpc!(root, Cluster.member_promote, pb::MemberPromoteRequest { id: mixed.ids[&QUORATE] });
        // A learner doesn't serve this.
        let listed = rpc!(root.at(&mixed, QUORATE), Auth.user_list, pb::AuthUserListRequest {});
        listed.map_err(|error| (error, promoted))
    })
    .await;
    run_round(&mut mixed, QUORATE, 500, &mut seeds).await;
    quorate_closes_gaps_in_etcds_checks(&mixed).await;
    hashes_agree_without_live_keys(&mixed).await;
}

/// Sends requests to one member, compares the databases, and clears the alarms.
async fn run_round(mixed: &mut Mixed, at: usize, operations: u64, seeds: &mut StdRng) {
    let client = Client::new(mixed, at);
    // The other server must accept this token too.
    let root = client.logged_in("root").await;
    let sessions = USERS.map(|_| RefCell::new(client.clone()));
    // Before 3.7, an etcd member that proposes a transaction with a failing range diverges from all others.
    let has_top_level_ranges = at == QUORATE || mixed.release == "3.7";
    let generators = (0..CLIENTS).map(|_| Generator::new(seeds.random(), has_top_level_ranges));
    let accepted: u64 =
        join_all(generators.map(|one| one.run(&client, &root, &sessions, operations / CLIENTS))).await.iter().sum();
    println!("m{at} accepted {accepted} of {operations} requests");
    assert!((operations / 50..operations).contains(&accepted));
    mixed.assert_alive(ETCD);
    mixed.assert_alive(QUORATE);

    // Meanwhile, a member may lag, leases expire, and compactions remove rows.
    retry("equal databases", async || {
        let (etcd, quorate) = tokio::try_join!(rows(mixed, &root, ETCD), rows(mixed, &root, QUORATE))?;
        let [missing, extra] =
            [&etcd - &quorate, &quorate - &etcd].map(|rows| Vec::from_iter(rows.into_iter().take(3)));
        if etcd == quorate { Ok(()) } else { Err(format!("only etcd has {missing:?}, only Quorate has {extra:?}")) }
    })
    .await;
    for (member_id, alarm) in ALARMS {
        let clear = pb::AlarmRequest { action: AlarmAction::Deactivate as i32, member_id, alarm: alarm as i32 };
        retry("no alarm", async || rpc!(root, Maintenance.alarm, clear)).await;
    }
}

/// Returns the rows of a member's snapshot.
pub(super) async fn rows(mixed: &Mixed, root: &Client, at: usize) -> Result<BTreeSet<String>, String> {
    let chunks = rpc!(root.at(mixed, at), Maintenance.snapshot, pb::SnapshotRequest {});
    let (mut chunks, mut snapshot) = (chunks.map_err(|error| error.to_string())?, Vec::new());
    while let Some(chunk) = chunks.message().await.unwrap() {
        snapshot.extend_from_slice(&chunk.blob);
    }
    let file = mixed.cluster.dir().join(format!("{at}.db"));
    fs::write(&file, snapshot).unwrap();
    let (database, mut rows) = (Reader::open(&file).unwrap(), BTreeSet::new());
    for bucket in ["alarm", "auth", "authRoles", "authUsers", "key", "lease"] {
        let mut cursor = database.bucket(bucket.as_bytes()).unwrap().unwrap().rows();
        while let Some(Row { key, value }) = cursor.next().unwrap() {
            rows.insert(format!("{bucket}: {key:?} = {value:?}"));
        }
    }
    Ok(rows)
}

fn put() -> pb::PutRequest {
    pb::PutRequest { key: "z".into(), ..Default::default() }
}

fn delete_all() -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false }
}

async fn quorate_closes_gaps_in_etcds_checks(mixed: &Mixed) {
    let anonymous = Client::new(mixed, QUORATE);
    let (root, guest) = (anonymous.logged_in("root").await, anonymous.logged_in("guest").await);
    let read = |revision| Op::RequestRange(pb::RangeRequest { key: "z".into(), revision, ..Default::default() });
    let keep = Op::RequestPut(pb::PutRequest { ignore_value: true, ..put() });
    let revision = retry("a put", async || rpc!(root, Kv.put, put())).await.header.unwrap().revision;
    for (client, ops, expected) in [
        (&guest, vec![read(0), Op::RequestTxn(txn_of([]))], Err(Code::PermissionDenied)),
        (&root, vec![Op::RequestPut(put()), read(i64::MAX)], Err(Code::OutOfRange)),
        (&root, vec![Op::RequestPut(put()), read(revision)], Ok(2)),
        (&root, vec![Op::RequestDeleteRange(delete_all()), keep], Err(Code::InvalidArgument)),
    ] {
        let outcome = settled(async || rpc!(client, Kv.txn, txn_of(ops.clone()))).await;
        assert_eq!(outcome.map(|response| response.responses.len()), expected, "{ops:?}");
    }
    let alarm = pb::AlarmRequest { action: AlarmAction::Activate as i32, member_id: 1, alarm: 9 };
    assert_eq!(settled(async || rpc!(root, Maintenance.alarm, alarm)).await, Err(Code::InvalidArgument));
}

/// Repeats a request that an election has interrupted.
async fn settled<T>(request: impl AsyncFn() -> tonic::Result<T>) -> Result<T, Code> {
    retry("a response", async || match request().await {
        Err(error) if error.code() == Code::Unavailable => Err(error),
        outcome => Ok(outcome.map_err(|error| error.code())),
    })
    .await
}

async fn hashes_agree_without_live_keys(mixed: &Mixed) {
    let root = Client::new(mixed, ETCD).logged_in("root").await;
    let deleted = retry("a compaction, then no keys", async || {
        let revision = rpc!(root, Kv.put, put())?.header.unwrap().revision;
        rpc!(root, Kv.compact, pb::CompactionRequest { revision, physical: true })?;
        rpc!(root, Kv.delete_range, delete_all())
    })
    .await;
    // Not 0: after a compaction at revision 0, etcd would return the hash of that.
    let request = pb::HashKvRequest { revision: deleted.header.unwrap().revision };
    let hash = async |at| retry("a hash", async || rpc!(root.at(mixed, at), Maintenance.hash_kv, request)).await.hash;
    assert_eq!(hash(ETCD).await, hash(QUORATE).await);
}
