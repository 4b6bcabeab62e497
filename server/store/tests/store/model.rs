//! Model-based tests against a naive reference that keeps a copy of all keys for every revision.

use std::collections::{BTreeMap, BTreeSet};

use pb::{
    compare::{CompareResult, CompareTarget, TargetUnion},
    range_request::{SortOrder, SortTarget},
    response_op::Response as OpResponse,
};
use proptest::{prelude::*, sample::select};

use super::*;

fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision, ..Default::default() })
}

#[derive(Debug, Clone)]
pub(super) enum Action {
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    /// The revision is random, so this is often rejected.
    Compact(i64),
    Grant(i64),
    Revoke(i64),
    Read(pb::RangeRequest),
}

pub(super) fn to_request(action: &Action) -> pb::InternalRaftRequest {
    let none = pb::InternalRaftRequest::default();
    match action.clone() {
        Action::Put(request) => put_with(request),
        Action::Delete(request) => pb::InternalRaftRequest { delete_range: Some(request), ..none },
        Action::Txn(request) => pb::InternalRaftRequest { txn: Some(request), ..none },
        Action::Compact(revision) => compact(revision),
        Action::Grant(id) => grant(id),
        Action::Revoke(id) => revoke(id),
        Action::Read(request) => pb::InternalRaftRequest { range: Some(request), ..none },
    }
}

pub(super) fn actions(max: usize) -> impl Strategy<Value = Vec<Action>> {
    proptest::collection::vec(
        prop_oneof![
            6 => arb_put().prop_map(Action::Put),
            2 => arb_delete().prop_map(Action::Delete),
            4 => arb_txn(2).prop_filter("a key may change once", has_no_duplicate_keys).prop_map(Action::Txn),
            1 => (0i64..40).prop_map(Action::Compact),
            1 => (1i64..3).prop_map(Action::Grant),
            1 => (1i64..3).prop_map(Action::Revoke),
            4 => arb_range().prop_map(Action::Read),
        ],
        1..max,
    )
}

fn arb_key() -> impl Strategy<Value = Bytes> {
    select(vec!["a", "b", "c", "cc", "d"]).prop_map(bytes)
}

fn arb_range_end() -> impl Strategy<Value = Bytes> {
    select(vec!["", "", "b", "c", "d", "z", "\0"]).prop_map(bytes)
}

fn arb_put() -> impl Strategy<Value = pb::PutRequest> {
    let flag = || prop::bool::weighted(0.15);
    (arb_key(), select(vec!["", "x", "y", "longer"]), select(vec![0i64, 0, 0, 1, 2]), prop::bool::ANY, flag(), flag())
        .prop_map(|(key, value, lease, prev_kv, ignore_value, ignore_lease)| pb::PutRequest {
            key,
            value: bytes(value),
            lease,
            prev_kv,
            ignore_value,
            ignore_lease,
        })
}

fn arb_delete() -> impl Strategy<Value = pb::DeleteRangeRequest> {
    (arb_key(), arb_range_end(), prop::bool::ANY).prop_map(|(key, range_end, prev_kv)| pb::DeleteRangeRequest {
        key,
        range_end,
        prev_kv,
    })
}

fn arb_range() -> impl Strategy<Value = pb::RangeRequest> {
    let bound = || prop_oneof![3 => Just(0i64), 1 => 1i64..20];
    let what = (arb_key(), arb_range_end(), 0i64..4, prop_oneof![2 => Just(0i64), 1 => -1i64..30]);
    let how = (0i32..3, 0i32..5, prop::bool::ANY, prop::bool::weighted(0.1));
    (what, how, (bound(), bound(), bound(), bound())).prop_map(|(what, how, bounds)| pb::RangeRequest {
        key: what.0,
        range_end: what.1,
        limit: what.2,
        revision: what.3,
        sort_order: how.0,
        sort_target: how.1,
        serializable: false,
        keys_only: how.2,
        count_only: how.3,
        min_mod_revision: bounds.0,
        max_mod_revision: bounds.1,
        min_create_revision: bounds.2,
        max_create_revision: bounds.3,
    })
}

fn arb_compare() -> impl Strategy<Value = pb::Compare> {
    let union = prop_oneof![
        (0i64..4).prop_map(TargetUnion::Version),
        (0i64..20).prop_map(TargetUnion::CreateRevision),
        (0i64..20).prop_map(TargetUnion::ModRevision),
        select(vec!["", "x"]).prop_map(|value| TargetUnion::Value(bytes(value))),
        (0i64..3).prop_map(TargetUnion::Lease),
    ];
    (0i32..4, 0i32..5, arb_key(), arb_range_end(), proptest::option::of(union)).prop_map(
        |(result, target, key, range_end, target_union)| pb::Compare { result, target, key, target_union, range_end },
    )
}

fn arb_txn(depth: u32) -> BoxedStrategy<pb::TxnRequest> {
    let op = prop_oneof![
        3 => arb_put().prop_map(Request::RequestPut),
        1 => arb_delete().prop_map(Request::RequestDeleteRange),
        2 => arb_range().prop_map(Request::RequestRange),
    ];
    let op = match depth {
        0 => op.boxed(),
        _ => prop_oneof![4 => op, 1 => arb_txn(depth - 1).prop_map(Request::RequestTxn)].boxed(),
    };
    let ops = proptest::collection::vec(op.prop_map(super::op), 0..4);
    (proptest::collection::vec(arb_compare(), 0..2), ops.clone(), ops)
        .prop_map(|(compare, success, failure)| pb::TxnRequest { compare, success, failure })
        .boxed()
}

/// Returns false if a branch puts a key twice, or both puts and deletes it. The server rejects such transactions before
/// it proposes them.
fn has_no_duplicate_keys(txn: &pb::TxnRequest) -> bool {
    [&txn.success, &txn.failure].into_iter().all(|branch| {
        let (mut puts, mut deletes) = (Vec::new(), Vec::new());
        gather(branch, &mut puts, &mut deletes);
        let distinct = puts.iter().collect::<BTreeSet<_>>().len() == puts.len();
        distinct && !puts.iter().any(|key| deletes.iter().any(|(from, end)| within(key, from, end)))
    })
}

/// Collects the operations of both branches of nested transactions. This is stricter than necessary.
fn gather(ops: &[pb::RequestOp], puts: &mut Vec<Bytes>, deletes: &mut Vec<(Bytes, Bytes)>) {
    for op in ops {
        match op.request.as_ref().unwrap() {
            Request::RequestPut(put) => puts.push(put.key.clone()),
            Request::RequestDeleteRange(delete) => deletes.push((delete.key.clone(), delete.range_end.clone())),
            Request::RequestTxn(txn) => {
                gather(&txn.success, puts, deletes);
                gather(&txn.failure, puts, deletes);
            }
            Request::RequestRange(_) => {}
        }
    }
}

fn within(key: &[u8], from: &[u8], end: &[u8]) -> bool {
    match end {
        [] => key == from,
        [0] => key >= from,
        _ => key >= from && key < end,
    }
}

type Keys = BTreeMap<Bytes, KeyValue>;

/// The reference implementation of the store.
struct Model {
    /// All keys at each revision. The first element is revision 1.
    history: Vec<Keys>,
    compacted: i64,
    leases: BTreeSet<i64>,
    now: Keys,
    /// Whether the current entry has changed a key.
    changed: bool,
}

impl Model {
    fn new() -> Self {
        let history = vec![Keys::new()];
        Self { history, compacted: -1, leases: BTreeSet::new(), now: Keys::new(), changed: false }
    }

    fn revision(&self) -> i64 {
        self.history.len() as i64 + i64::from(self.changed)
    }

    fn apply(&mut self, action: &Action) -> Outcome {
        let outcome = self.execute(action);
        if std::mem::take(&mut self.changed) {
            self.history.push(self.now.clone());
        }
        outcome
    }

    fn execute(&mut self, action: &Action) -> Outcome {
        Ok(match action {
            Action::Put(request) => {
                self.check_put(request)?;
                Response::Put(self.put(request))
            }
            Action::Delete(request) => Response::DeleteRange(self.delete(request)),
            Action::Txn(request) => {
                let txn_path = self.txn_path(request);
                self.check(request, &mut txn_path.iter())?;
                let response = self.txn(request, &mut txn_path.iter());
                Response::Txn(pb::TxnResponse { header: header(self.revision()), ..response })
            }
            Action::Compact(revision) if *revision <= self.compacted => return Err(RequestError::Compacted),
            Action::Compact(revision) if *revision > self.revision() => return Err(RequestError::FutureRevision),
            Action::Compact(revision) => {
                self.compacted = *revision;
                Response::Compaction(pb::CompactionResponse { header: header(self.revision()) })
            }
            Action::Grant(id) if !self.leases.insert(*id) => return Err(RequestError::LeaseExists),
            Action::Grant(id) => Response::LeaseGrant(pb::LeaseGrantResponse {
                header: header(self.revision()),
                id: *id,
                ttl: 60,
                ..Default::default()
            }),
            Action::Revoke(id) if !self.leases.remove(id) => return Err(RequestError::LeaseNotFound),
            Action::Revoke(id) => {
                let leased = self.now.values().filter(|pair| pair.lease == *id);
                let ranges: Vec<_> = leased.map(|pair| (pair.key.clone(), Bytes::new())).collect();
                self.now.retain(|_, pair| pair.lease != *id);
                self.changed = !ranges.is_empty();
                let keys = quorate_store::lease::RevokedKeys { count: ranges.len(), ranges };
                Response::LeaseRevoke(pb::LeaseRevokeResponse { header: header(self.revision()) }, keys)
            }
            Action::Read(request) => Response::Range(self.range(request)?),
        })
    }

    fn check_put(&self, request: &pb::PutRequest) -> Result<(), RequestError> {
        if request.lease != 0 && !self.leases.contains(&request.lease) {
            return Err(RequestError::LeaseNotFound);
        }
        if (request.ignore_value || request.ignore_lease) && !self.now.contains_key(&request.key) {
            return Err(RequestError::KeyNotFound);
        }
        Ok(())
    }

    fn put(&mut self, request: &pb::PutRequest) -> pb::PutResponse {
        self.changed = true;
        let revision = self.revision();
        let old = self.now.get(&request.key).cloned();
        let base = old.clone().unwrap_or(KeyValue {
            key: request.key.clone(),
            create_revision: revision,
            ..Default::default()
        });
        let pair = KeyValue {
            mod_revision: revision,
            version: base.version + 1,
            value: if request.ignore_value { base.value.clone() } else { request.value.clone() },
            lease: if request.ignore_lease { base.lease } else { request.lease },
            ..base
        };
        self.now.insert(request.key.clone(), pair);
        let prev_kv = old.filter(|_| request.prev_kv).as_ref().map(EncodedKeyValue::from);
        pb::PutResponse { header: header(revision), prev_kv }
    }

    fn delete(&mut self, request: &pb::DeleteRangeRequest) -> pb::DeleteRangeResponse {
        let deleted: Vec<_> =
            self.now.values().filter(|pair| within(&pair.key, &request.key, &request.range_end)).cloned().collect();
        for pair in &deleted {
            self.now.remove(&pair.key);
        }
        self.changed |= !deleted.is_empty();
        let prev_kvs = if request.prev_kv { deleted.iter().map(EncodedKeyValue::from).collect() } else { vec![] };
        pb::DeleteRangeResponse { header: header(self.revision()), deleted: deleted.len() as i64, prev_kvs }
    }

    fn txn_path(&self, request: &pb::TxnRequest) -> Vec<bool> {
        let mut txn_path = vec![request.compare.iter().all(|compare| self.holds(compare))];
        for op in if txn_path[0] { &request.success } else { &request.failure } {
            if let Some(Request::RequestTxn(nested)) = &op.request {
                txn_path.extend(self.txn_path(nested));
            }
        }
        txn_path
    }

    fn holds(&self, compare: &pb::Compare) -> bool {
        let one = |pair: &KeyValue| {
            let number = |actual: i64, given: Option<i64>| actual.cmp(&given.unwrap_or(0));
            let union = compare.target_union.clone();
            let ordering = match compare.target() {
                CompareTarget::Version => number(
                    pair.version,
                    union.and_then(|union| if let TargetUnion::Version(given) = union { Some(given) } else { None }),
                ),
                CompareTarget::Create => number(
                    pair.create_revision,
                    union.and_then(
                        |union| if let TargetUnion::CreateRevision(given) = union { Some(given) } else { None },
                    ),
                ),
                CompareTarget::Mod => number(
                    pair.mod_revision,
                    union
                        .and_then(|union| if let TargetUnion::ModRevision(given) = union { Some(given) } else { None }),
                ),
                CompareTarget::Lease => number(
                    pair.lease,
                    union.and_then(|union| if let TargetUnion::Lease(given) = union { Some(given) } else { None }),
                ),
                CompareTarget::Value => {
                    let given = if let Some(TargetUnion::Value(given)) = union { given } else { Bytes::new() };
                    pair.value.cmp(&given)
                }
            };
            match compare.result() {
                CompareResult::Equal => ordering.is_eq(),
                CompareResult::Greater => ordering.is_gt(),
                CompareResult::Less => ordering.is_lt(),
                CompareResult::NotEqual => ordering.is_ne(),
            }
        };
        let mut pairs = self.now.values().filter(|pair| within(&pair.key, &compare.key, &compare.range_end)).peekable();
        match pairs.peek() {
            None => compare.target() != CompareTarget::Value && one(&KeyValue::default()),
            Some(_) => pairs.all(one),
        }
    }

    fn check(&self, request: &pb::TxnRequest, txn_path: &mut std::slice::Iter<'_, bool>) -> Result<(), RequestError> {
        for op in if *txn_path.next().unwrap() { &request.success } else { &request.failure } {
            match op.request.as_ref().unwrap() {
                Request::RequestRange(range) if range.revision > self.revision() => {
                    return Err(RequestError::FutureRevision);
                }
                Request::RequestRange(range) if range.revision != 0 && range.revision < self.compacted => {
                    return Err(RequestError::Compacted);
                }
                Request::RequestPut(put) => self.check_put(put)?,
                Request::RequestTxn(nested) => self.check(nested, txn_path)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn txn(&mut self, request: &pb::TxnRequest, txn_path: &mut std::slice::Iter<'_, bool>) -> pb::TxnResponse {
        let succeeded = *txn_path.next().unwrap();
        let mut responses = Vec::new();
        for op in if succeeded { &request.success } else { &request.failure } {
            let response = match op.request.as_ref().unwrap() {
                Request::RequestRange(range) => OpResponse::ResponseRange(self.range(range).unwrap()),
                Request::RequestPut(put) => OpResponse::ResponsePut(self.put(put)),
                Request::RequestDeleteRange(delete) => OpResponse::ResponseDeleteRange(self.delete(delete)),
                Request::RequestTxn(nested) => OpResponse::ResponseTxn(self.txn(nested, txn_path)),
            };
            responses.push(pb::ResponseOp { response: Some(response) });
        }
        pb::TxnResponse { header: header(0), succeeded, responses }
    }

    /// Serves a range in the same steps as etcd: find, filter, sort and apply the limit.
    fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, RequestError> {
        let at = if request.revision > 0 { request.revision } else { self.revision() };
        if at > self.revision() {
            return Err(RequestError::FutureRevision);
        }
        if at < self.compacted {
            return Err(RequestError::Compacted);
        }
        let keys = if request.revision > 0 && at <= self.history.len() as i64 {
            &self.history[at as usize - 1]
        } else {
            &self.now
        };
        let mut found: Vec<KeyValue> =
            keys.values().filter(|pair| within(&pair.key, &request.key, &request.range_end)).cloned().collect();
        let mut response =
            pb::RangeResponse { header: header(self.revision()), count: found.len() as i64, ..Default::default() };
        if request.count_only {
            return Ok(response);
        }
        let limit = request.limit as usize;
        let filters = [
            request.min_mod_revision,
            request.max_mod_revision,
            request.min_create_revision,
            request.max_create_revision,
        ];
        let (target, mut order) = (request.sort_target(), request.sort_order());
        let natural = order == SortOrder::None || (target == SortTarget::Key && order == SortOrder::Ascend);
        if limit > 0 && natural && filters == [0; 4] {
            found.truncate(limit + 1);
        }
        let max = |bound: i64| if bound == 0 { i64::MAX } else { bound };
        found.retain(|pair| {
            (request.min_mod_revision..=max(request.max_mod_revision)).contains(&pair.mod_revision)
                && (request.min_create_revision..=max(request.max_create_revision)).contains(&pair.create_revision)
        });
        if order == SortOrder::None {
            order = SortOrder::Ascend;
        }
        let compare = |a: &KeyValue, b: &KeyValue| match target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        match order {
            SortOrder::Descend => found.sort_by(|a, b| compare(b, a)),
            _ => found.sort_by(compare),
        }
        if limit > 0 && found.len() > limit {
            found.truncate(limit);
            response.more = true;
        }
        for pair in &mut found {
            if request.keys_only {
                pair.value = Bytes::new();
                if target != SortTarget::Value {
                    pair.lease = 0;
                }
            }
        }
        response.kvs = found.iter().map(EncodedKeyValue::from).collect();
        Ok(response)
    }
}

/// Completes a streamed range, and checks the size that it has announced.
fn read_pages((mut response, mut stored): quorate_store::Streamed<pb::RangeResponse>) -> pb::RangeResponse {
    let bytes = prost::Message::encoded_len(&response) + stored[0].encoded_bytes();
    let pages = std::iter::repeat_with(|| stored[0].next_page().unwrap());
    response.kvs.extend(pages.take_while(|page| !page.is_empty()).flatten());
    assert_eq!(prost::Message::encoded_len(&response), bytes);
    response
}

fn check(actions: &[Action], mut subject: TestStore) -> Result<(), TestCaseError> {
    let mut model = Model::new();
    for action in actions {
        if let Action::Read(request) = action {
            let expected = model.range(request);
            match subject.store.range(request) {
                Ok(response) => prop_assert_eq!(Ok(response), expected, "{:?}", request),
                Err(Error::Rejected(error)) => prop_assert_eq!(Err(error), expected, "{:?}", request),
                Err(error) => prop_assert!(false, "{}", error),
            }
            let streamed = subject.store.stream_range(request).ok().map(read_pages);
            prop_assert_eq!(streamed, model.range(request).ok(), "{:?}", request);
            // The same range must also match the model inside a read-only transaction.
            let txn = pb::TxnRequest { success: vec![range_op(request.clone())], ..Default::default() };
            let expected = model.apply(&Action::Txn(txn.clone()));
            match subject.store.read_txn(&txn) {
                Ok(response) => prop_assert_eq!(Ok(Response::Txn(response)), expected),
                Err(Error::Rejected(error)) => prop_assert_eq!(Err(error), expected),
                Err(error) => prop_assert!(false, "{}", error),
            }
        }
        let expected = model.apply(action);
        prop_assert_eq!(subject.apply(to_request(action)), expected, "{:?}", action);
        prop_assert_eq!(subject.store.revision(), model.history.len() as i64);
        prop_assert_eq!(subject.store.leases(), model.leases.iter().copied().collect::<Vec<_>>());
        for id in &model.leases {
            let keys: Vec<Bytes> =
                model.now.values().filter(|pair| pair.lease == *id).map(|pair| pair.key.clone()).collect();
            prop_assert_eq!(subject.store.lease(*id).unwrap().keys, keys);
        }
    }
    // After physical compaction, every readable revision must still match the model.
    subject.wait_compaction(subject.store.compact_revision());
    for revision in model.compacted.max(1)..=model.revision() {
        let all = pb::RangeRequest { revision, ..range("\0", "\0") };
        prop_assert_eq!(subject.range(all.clone()), model.range(&all).unwrap());
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn memory_store_matches_reference_model(actions in actions(80)) {
        check(&actions, TestStore::in_memory())?;
    }

    #[test]
    fn each_of_many_compares_matches_reference_model(
        mut actions in actions(20),
        compares in proptest::collection::vec(arb_compare(), 1..200),
    ) {
        let nested = |one| op(Request::RequestTxn(pb::TxnRequest { compare: vec![one], ..Default::default() }));
        let success = compares.into_iter().map(nested).collect();
        actions.push(Action::Txn(pb::TxnRequest { success, ..Default::default() }));
        check(&actions, TestStore::in_memory())?;
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn rocksdb_store_matches_reference_model(actions in actions(120)) {
        let dir = tempfile::tempdir().unwrap();
        check(&actions, TestStore::in_dir(dir.path()))?;
    }
}
