//! Prefix quotas, and the storage of the policy.

use proptest::prelude::*;
use prost::Message;
use quorate_policy::Maximum;
use quorate_proto::policy::{self, Quota, change::Change};
use quorate_store::backend::{Family, View};
use quorate_store::policy::Update;

use super::*;

fn is_refused(outcome: Outcome) -> bool {
    matches!(outcome, Err(RequestError::QuotaExceeded(_)))
}

impl TestStore {
    fn apply_payload(&mut self, payload: Payload) -> Outcome {
        self.index += 1;
        self.writer.apply(vec![Entry { position: Position::new(2, self.index), payload }]).unwrap().remove(0)
    }

    fn update(&mut self, change: Change) -> Outcome {
        let entry = Update { changes: vec![policy::Change { change: Some(change) }], ..Update::default() }.to_entry();
        assert!(pb::InternalRaftRequest::decode(entry.clone()).is_err(), "an older release would skip the entry");
        self.apply_payload(Payload::decode(entry).unwrap())
    }

    fn set_quota(&mut self, prefix: &str, [max_keys, max_bytes, max_history_bytes]: [Option<u64>; 3]) {
        self.update(Change::SetQuota(Quota { prefix: bytes(prefix), max_keys, max_bytes, max_history_bytes })).unwrap();
    }

    fn set(&mut self, subject: &str, maximum: Maximum, value: Option<u64>) {
        let edits = vec![quorate_policy::edit(maximum.kind(), bytes(subject), [(maximum, value)])];
        let entry = Update { edits, ..Update::default() }.to_entry();
        assert!(Update::decode(&entry[1..]).is_err(), "release 0.1.2 would skip the edit");
        self.apply_payload(Payload::decode(entry).unwrap()).unwrap();
    }

    fn grants(&mut self, user: &str, id: i64) -> bool {
        let header = Some(pb::RequestHeader { username: user.to_owned(), ..Default::default() });
        self.apply(pb::InternalRaftRequest { header, ..grant(id) }).is_ok()
    }

    fn usage(&self) -> Vec<[u64; 3]> {
        self.store.quotas().iter().map(|status| [status.keys, status.bytes, status.history_bytes]).collect()
    }
}

fn txn(success: Vec<pb::RequestOp>) -> pb::InternalRaftRequest {
    pb::InternalRaftRequest { txn: Some(pb::TxnRequest { success, ..Default::default() }), ..Default::default() }
}

fn nested(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::RequestOp {
    op(Request::RequestTxn(pb::TxnRequest { compare: Vec::new(), success, failure }))
}

fn keep_value_op(key: &str) -> pb::RequestOp {
    op(Request::RequestPut(pb::PutRequest { key: bytes(key), ignore_value: true, ..Default::default() }))
}

#[test]
fn prefix_over_its_quota_refuses_only_growth() {
    let mut subject = TestStore::in_memory();
    subject.put("a/1", "12345");
    subject.put("a/2", "12345");
    subject.set_quota("a/", [Some(1), Some(5), None]);
    assert!(subject.apply_all(vec![put("a/3", ""), put("a/1", "123456")]).into_iter().all(is_refused));
    assert_eq!((subject.store.revision(), subject.store.alarms()), (3, vec![]));
    for request in [put("a/1", "54321"), txn(vec![keep_value_op("a/1")]), put("b", "123456"), delete("a/2", "")] {
        subject.apply(request).unwrap();
    }
    assert_eq!(subject.usage(), [[1, 8, 3 * 8 + 3]]);
}

#[test]
fn every_enclosing_quota_applies() {
    let mut subject = TestStore::in_memory();
    for (prefix, max_keys) in [("", 3), ("a/", 2), ("a/b/", 1), ("a/c/", 9)] {
        subject.set_quota(prefix, [Some(max_keys), None, None]);
    }
    let accepted = ["a/b/1", "a/b/2", "a/d", "a/c/1", "z", "0"].map(|key| subject.apply(put(key, "")).is_ok());
    assert_eq!(accepted, [true, false, true, false, true, false]);
}

#[test]
fn txn_counts_by_net_effect_of_taken_branches() {
    let mut subject = TestStore::in_memory();
    subject.set_quota("a/", [Some(1), None, None]);
    let too_many = vec![put_op("b", ""), put_op("a/1", ""), nested(vec![put_op("a/2", "")], vec![])];
    assert_eq!((is_refused(subject.apply(txn(too_many))), subject.get("b")), (true, None));
    subject.apply(txn(vec![put_op("a/1", ""), nested(vec![], vec![put_op("a/2", "")])])).unwrap();
    subject.apply(txn(vec![put_op("a/2", ""), delete_op("a/", "a/2")])).unwrap();
}

#[test]
fn history_quota_stops_rewrites_and_churn_until_compaction() {
    let mut subject = TestStore::in_memory();
    subject.set_quota("a", [None, None, Some(10)]);
    subject.grant(7);
    let accepted = [(); 4].map(|()| subject.apply(put_leased("a", "1234", 7)).is_ok());
    assert_eq!(accepted, [true, true, true, false]);
    subject.apply(revoke(7)).unwrap();
    assert_eq!((is_refused(subject.apply(put("a2", ""))), subject.usage()), (true, vec![[0, 0, 16]]));
    // In one batch, so the compactor hasn't removed any row yet.
    let outcomes = subject.apply_all(vec![compact(subject.store.revision()), put("a2", "")]);
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
}

#[test]
fn db_quota_bounds_growth_of_database_by_tiny_values() {
    const MAXIMUM: i64 = 40 << 10;
    let mut subject = TestStore::in_memory();
    subject.grant(i64::MAX);
    let before = subject.store.size().in_use;
    subject.set("a", Maximum::DbBytes, Some(MAXIMUM as u64));
    assert!((0..MAXIMUM).any(|_| is_refused(subject.apply(put_leased("a", "x", i64::MAX)))));
    assert!((MAXIMUM / 2..=MAXIMUM).contains(&(subject.store.size().in_use - before)));
    subject.compact(subject.store.revision());
    subject.put("a", "x");
}

#[test]
fn lease_counts_for_its_owner_until_it_or_the_maximum_ends() {
    let memory = MemoryBackend::default();
    let mut subject = TestStore::on(&memory);
    subject.set("", Maximum::Leases, Some(1));
    assert!(subject.grants("a", 1));
    drop(subject);
    let mut subject = TestStore::on(&memory);
    assert!(!subject.grants("a", 2));
    assert!(["b", "root", "root", "", ""].into_iter().zip(3..).all(|(user, id)| subject.grants(user, id)));
    subject.apply(revoke(1)).unwrap();
    assert!(subject.grants("a", 2));

    subject.set("", Maximum::Leases, None);
    let row = memory.get(Family::Lease, &2_i64.to_be_bytes()).unwrap().unwrap();
    assert_eq!(quorate_proto::leasepb::Lease::decode(&row[..]).unwrap().encode_to_vec(), row);
}

#[test]
fn installed_snapshot_brings_policy_and_usage() {
    let dir = tempfile::tempdir().unwrap();
    let [mut leader, mut follower] = ["leader", "follower"].map(|name| TestStore::in_dir(&dir.path().join(name)));
    leader.set_quota("a", [Some(1), None, None]);
    leader.apply_all(vec![put("a", "1"), put("a", "22")]);
    leader.store.checkpoint(&dir.path().join("snapshot")).unwrap();
    follower.install_snapshot(&dir.path().join("snapshot")).unwrap();
    assert_eq!((follower.store.policy(), follower.usage()), (leader.store.policy(), vec![[1, 3, 2]]));
}

#[test]
fn deleting_last_rule_restores_stored_rows() {
    let memory = MemoryBackend::default();
    let rows = || ["membership", "policy"].map(|name| memory.get(Family::Meta, name.as_bytes()).unwrap());
    let mut subject = TestStore::on(&memory);
    subject.apply_payload(Payload::Membership { data: bytes("members"), removed: vec![] }).unwrap();
    let before = rows();
    subject.set_quota("a", [None; 3]);
    assert_ne!(rows()[0], before[0]);
    assert_eq!(TestStore::on(&memory).store.membership(), subject.store.membership());
    subject.update(Change::RemoveQuota(bytes("a"))).unwrap();
    assert_eq!(rows(), before);
}

#[test]
fn oversized_policy_is_refused() {
    let mut subject = TestStore::in_memory();
    let quota = Quota { prefix: vec![b'a'; 512 << 10].into(), ..Default::default() };
    assert_eq!(subject.update(Change::SetQuota(quota)), Err(RequestError::PolicyTooLarge));
    assert_eq!(subject.store.policy(), Default::default());
}

const KEY: &str = "[ab]{1,3}";

fn any_op() -> impl Strategy<Value = pb::RequestOp> {
    prop_oneof![
        6 => (KEY, "x{0,9}").prop_map(|(key, value)| put_op(&key, &value)),
        1 => KEY.prop_map(|key| keep_value_op(&key)),
        2 => (KEY, "[ab]{0,2}").prop_map(|(key, end)| delete_op(&key, &end)),
    ]
}

fn any_requests() -> impl Strategy<Value = Vec<pb::InternalRaftRequest>> {
    let txns = prop::collection::vec(any_op(), 1..5).prop_map(txn);
    prop::collection::vec(prop_oneof![4 => txns, 1 => (1..20_i64).prop_map(compact)], 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn decisions_do_not_depend_on_batches_or_restarts(requests in any_requests()) {
        let memory = MemoryBackend::default();
        let (mut batched, mut restarted) = (TestStore::in_memory(), TestStore::on(&memory));
        for subject in [&mut batched, &mut restarted] {
            subject.set_quota("", [Some(9), None, None]);
            subject.set_quota("a", [None, Some(30), Some(60)]);
            subject.set_quota("ab", [Some(2), None, None]);
            subject.set("", Maximum::DbBytes, Some(1500));
        }
        for (outcome, request) in batched.apply_all(requests.clone()).into_iter().zip(requests) {
            prop_assert_eq!(restarted.apply(request), outcome);
            let usage = restarted.store.quota_rules();
            drop(restarted);
            restarted = TestStore::on(&memory);
            prop_assert_eq!(restarted.store.quota_rules(), usage);
        }
        prop_assert_eq!(restarted.usage(), batched.usage());
    }

    #[test]
    fn txn_fits_exactly_the_usage_that_it_results_in(
        earlier in any_requests(),
        mut ops in prop::collection::vec(any_op(), 0..8),
    ) {
        ops.push(put_op("a", &"x".repeat(200)));
        let [mut free, mut limited] = [(); 2].map(|()| TestStore::in_memory());
        free.apply_all(earlier.clone());
        limited.apply_all(earlier);
        prop_assume!(free.apply(txn(ops.clone())).is_ok());
        free.set_quota("a", [None; 3]);
        let [keys, live, history] = free.usage()[0];
        limited.set_quota("a", [None, Some(live - 1), None]);
        prop_assert!(is_refused(limited.apply(txn(ops.clone()))));
        limited.set_quota("a", [keys, live, history].map(Some));
        prop_assert!(limited.apply(txn(ops)).is_ok());
    }
}
