//! Builds the transactions that apply revisions. Servers process calls concurrently, so transactions in flight can
//! arrive in any order. Each transaction therefore contains all revisions that may be next when it arrives, the newest
//! outermost, and applies the right one:
//!
//! ```text
//! if 8 is applied { if the keys of 9 are unchanged { apply 9 } }
//! else if 7 is applied { if the keys of 8 are unchanged { apply 8 } }
//! else …
//! ```

use quorate_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};
use quorate_rpc::txn::compare;

use super::coalesce::{Deletion, single};
use super::revision::{Operation, SourceRevision};

/// Maximum number of puts, and of deletes, per revision whose key version is checked by a txn compare. These compares
/// prevent a revision from being applied twice. Checking more keys would only add latency.
const COMPARES_MAX: usize = 8;
/// Maximum number of txn compares that [`preconditions`] returns for one revision.
pub(super) const PRECONDITIONS_MAX: usize = 2 * COMPARES_MAX;
/// Maximum number of txn compares used to check that the target has applied the previous revision.
const GUARD_COMPARES_MAX: usize = 8;

/// A guard: txn compares that hold only if the target has applied a given revision.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct AppliedGuard(Vec<Compare>);

impl AppliedGuard {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Builds the compares that prove that `revision` is applied, or returns `None` if that is impossible within
    /// [`GUARD_COMPARES_MAX`]. `before` proves the same for the previous revision.
    pub(super) fn new(revision: &SourceRevision, before: &Self) -> Option<Self> {
        if let Some(pair) = revision.puts().next_back() {
            let is_there = compare(&pair.key, CompareResult::Equal, TargetUnion::ModRevision(revision.number));
            return Some(Self(vec![is_there]));
        }
        // This revision only deletes keys, so check that a deleted key is absent. The key would also be absent if the
        // target hadn't created it yet, so include the compares that prove the previous revision.
        let key = &revision.delete_runs().next()?.first;
        let proof = &before.0;
        if proof.len() >= GUARD_COMPARES_MAX || proof.iter().any(|one| revision.touches(&one.key)) {
            return None;
        }
        let is_gone = compare(key, CompareResult::Equal, TargetUnion::Version(0));
        Some(Self(proof.iter().cloned().chain([is_gone]).collect()))
    }
}

/// One branch of the nested transaction: a revision, and the guard that its predecessor is applied.
pub(super) struct Step<'a> {
    pub(super) before: &'a AppliedGuard,
    pub(super) revision: &'a SourceRevision,
    pub(super) deletions: Vec<Vec<Deletion>>,
}

/// Builds a nested transaction that applies at most one of `steps`, which must be in revision order. Returns `None` if
/// there are no steps.
pub(super) fn txn(steps: Vec<Step<'_>>) -> Option<TxnRequest> {
    steps.into_iter().fold(None, |older, step| {
        let apply = TxnRequest {
            compare: preconditions(step.revision).collect(),
            success: operations(step.revision, step.deletions),
            failure: Vec::new(),
        };
        let Some(older) = older else {
            // The oldest revision in the transaction needs no else branch: the target had applied all revisions before
            // it when the transaction was built.
            let compare = step.before.0.iter().cloned().chain(apply.compare).collect();
            return Some(TxnRequest { compare, ..apply });
        };
        Some(TxnRequest { compare: step.before.0.clone(), success: vec![nested(apply)], failure: vec![nested(older)] })
    })
}

/// Finds which revision a nested transaction applied. The transaction has `steps` alternative branches, one per
/// revision. Returns the index of the executed branch (0 is the newest revision) and its responses, or `None` if
/// nothing was applied.
pub(super) fn applied_step(response: &TxnResponse, steps: usize) -> Option<(usize, &[ResponseOp])> {
    let mut response = response;
    for depth in 0..steps {
        let is_last = depth + 1 == steps;
        if response.succeeded {
            let step = if is_last { response } else { inner(response)? };
            return step.succeeded.then_some((depth, step.responses.as_slice()));
        }
        if !is_last {
            response = inner(response)?;
        }
    }
    None
}

fn inner(response: &TxnResponse) -> Option<&TxnResponse> {
    match response.responses.first()?.response.as_ref()? {
        Response::ResponseTxn(inner) => Some(inner),
        _ => None,
    }
}

fn nested(txn: TxnRequest) -> RequestOp {
    RequestOp { request: Some(Request::RequestTxn(txn)) }
}

fn operations(revision: &SourceRevision, deletions: Vec<Vec<Deletion>>) -> Vec<RequestOp> {
    let mut deletions = deletions.into_iter();
    let mut requests = Vec::new();
    for part in &revision.parts {
        match part {
            Operation::Put(pair) => {
                let (key, value) = (pair.key.clone(), pair.value.clone());
                let put = PutRequest { key, value, lease: pair.lease, ..PutRequest::default() };
                requests.push(Request::RequestPut(put));
            }
            Operation::Delete(_) => requests.extend(deletions.next().into_iter().flatten().map(|one| {
                let Deletion { key, range_end, count: _ } = one;
                Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
            })),
        }
    }
    requests.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
}

/// Returns one deletion per key, grouped by run, in the source's order.
pub(super) fn single_key_deletes(revision: &SourceRevision) -> Vec<Vec<Deletion>> {
    revision.delete_runs().map(|run| run.keys.iter().map(single).collect()).collect()
}

/// Returns comparisons that succeed only before the revision is applied, so that it isn't applied twice.
fn preconditions(revision: &SourceRevision) -> impl Iterator<Item = Compare> {
    let puts =
        revision.puts().map(|pair| compare(&pair.key, CompareResult::Equal, TargetUnion::Version(pair.version - 1)));
    let deletions =
        revision.delete_runs().map(|run| compare(&run.first, CompareResult::Greater, TargetUnion::Version(0)));
    puts.take(COMPARES_MAX).chain(deletions.take(COMPARES_MAX))
}

/// Returns the number of deleted keys, according to the responses.
pub(super) fn deleted_count(responses: &[ResponseOp]) -> usize {
    let deleted = |one: &ResponseOp| match &one.response {
        Some(Response::ResponseDeleteRange(response)) => usize::try_from(response.deleted).unwrap_or(0),
        _ => 0,
    };
    responses.iter().map(deleted).sum()
}

#[cfg(test)]
mod tests {
    use quorate_proto::mvccpb::KeyValue;

    use super::*;

    fn put(revision: &mut SourceRevision, key: &'static str, version: i64, lease: i64) {
        revision.put(KeyValue { key: key.into(), version, lease, value: "v".into(), ..KeyValue::default() });
    }

    fn keys(proof: &AppliedGuard) -> Vec<&[u8]> {
        proof.0.iter().map(|one| &one.key[..]).collect()
    }

    #[test]
    fn txn_preserves_operation_order_and_leases() {
        let mut revision = SourceRevision::new(7);
        put(&mut revision, "b", 3, 12);
        revision.delete("a".into());
        revision.delete("c".into());
        put(&mut revision, "d", 1, 0);
        let deletions = single_key_deletes(&revision);
        let txn = txn(vec![Step { before: &AppliedGuard::default(), revision: &revision, deletions }]).unwrap();
        let described = txn.success.iter().map(|one| match one.request.as_ref().unwrap() {
            Request::RequestPut(put) => format!("put {:?} {}", put.key, put.lease),
            Request::RequestDeleteRange(deletion) => format!("delete {:?}", deletion.key),
            _ => "?".to_owned(),
        });
        let described = described.collect::<Vec<_>>();
        assert_eq!(described, [r#"put b"b" 12"#, r#"delete b"a""#, r#"delete b"c""#, r#"put b"d" 0"#]);
        let compared: Vec<_> =
            txn.compare.iter().map(|one| (&one.key[..], one.target_union.clone().unwrap())).collect();
        let version = TargetUnion::Version;
        assert_eq!(compared, [(&b"b"[..], version(2)), (b"d", version(0)), (b"a", version(0))]);
    }

    #[test]
    fn mirrored_put_is_confirmed_by_comparing_mod_revision() {
        let mut revision = SourceRevision::new(7);
        put(&mut revision, "b", 3, 0);
        let proof = AppliedGuard::new(&revision, &AppliedGuard::default()).unwrap();
        assert_eq!(proof.0[0].target_union, Some(TargetUnion::ModRevision(7)));
    }

    #[test]
    fn delete_guard_reuses_previous_compares_unless_it_deletes_their_key() {
        let (mut first, mut second, mut third) =
            (SourceRevision::new(7), SourceRevision::new(8), SourceRevision::new(9));
        put(&mut first, "b", 3, 0);
        second.delete("a".into());
        third.delete("b".into());
        let first = AppliedGuard::new(&first, &AppliedGuard::default()).unwrap();
        let both = AppliedGuard::new(&second, &first).unwrap();
        assert_eq!(keys(&both), [b"b", b"a"]);
        // The compares for revisions 7 and 8 require key `b` to exist. Revision 9 deletes `b`, so they can't be reused
        // to prove that revision 9 is applied.
        assert_eq!(AppliedGuard::new(&third, &both), None);
        assert_eq!(keys(&AppliedGuard::new(&third, &AppliedGuard::default()).unwrap()), [b"b"]);
    }

    #[test]
    fn nested_txn_applies_next_revision_that_target_lacks() {
        let revisions: Vec<SourceRevision> = (7..10)
            .map(|number| {
                let mut revision = SourceRevision::new(number);
                put(&mut revision, "a", number, 0);
                revision
            })
            .collect();
        let proofs: Vec<AppliedGuard> =
            revisions.iter().map(|one| AppliedGuard::new(one, &AppliedGuard::default()).unwrap()).collect();
        let none = AppliedGuard::default();
        let guards = [&none, &proofs[0], &proofs[1]];
        let steps = revisions.iter().zip(guards).map(|(revision, before)| Step { before, revision, deletions: vec![] });
        let outermost = txn(steps.collect()).unwrap();
        assert_eq!(outermost.compare, proofs[1].0);
        // If 8 is applied, 9 is next, at depth 0. If only 7 is applied, 8 is next, at depth 1. Otherwise 7 is next.
        let response = |succeeded, inner: Option<TxnResponse>| TxnResponse {
            succeeded,
            responses: inner
                .into_iter()
                .map(|inner| ResponseOp { response: Some(Response::ResponseTxn(inner)) })
                .collect(),
            ..TxnResponse::default()
        };
        assert_eq!(applied_step(&response(true, Some(response(true, None))), 3).unwrap().0, 0);
        assert_eq!(applied_step(&response(true, Some(response(false, None))), 3), None);
        assert_eq!(applied_step(&response(false, Some(response(true, Some(response(true, None))))), 3).unwrap().0, 1);
        assert_eq!(applied_step(&response(false, Some(response(false, Some(response(true, None))))), 3).unwrap().0, 2);
        assert_eq!(applied_step(&response(false, Some(response(false, Some(response(false, None))))), 3), None);
        assert_eq!(applied_step(&response(true, None), 1).unwrap().0, 0);
    }
}
