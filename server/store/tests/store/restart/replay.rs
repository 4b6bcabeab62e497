//! Tests that the same entries always give the same store, whatever the batches and crashes.

use proptest::prelude::*;

use super::copy_dir;
use crate::{
    model::{Action, actions, to_request},
    *,
};

/// Applies the entries in batches of the sizes in `batch_sizes`, which repeat. 0 means a crash: changes that weren't
/// flushed are lost, and their entries are applied again. Returns the last outcome of each entry, and the store.
fn run(requests: &[pb::InternalRaftRequest], batch_sizes: &[usize]) -> (Vec<Option<Outcome>>, TestStore) {
    let mut memory = MemoryBackend::default();
    let mut subject = TestStore::on(&memory);
    let mut outcomes = vec![None; requests.len()];
    let mut batch_sizes = batch_sizes.iter().copied().cycle();
    let mut crashes = 0;
    while (subject.index as usize) < requests.len() {
        let batch_size = batch_sizes.next().unwrap_or(1);
        if batch_size == 0 {
            if crashes % 2 == 0 {
                subject.store.flush().unwrap();
            }
            crashes += 1;
            // The number of crashes is limited, because `batch_sizes` may contain only zeros.
            if crashes < 20 {
                memory = memory.crash();
                subject = TestStore::on(&memory);
                continue;
            }
        }
        let from = subject.index as usize;
        let to = requests.len().min(from + batch_size.max(1));
        for (index, outcome) in (from..to).zip(subject.apply_all(requests[from..to].to_vec())) {
            outcomes[index] = Some(outcome);
        }
    }
    subject.wait_compaction(subject.store.compact_revision());
    (outcomes, subject)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn unawaited_requests_have_same_effect_but_no_response(actions in actions(60)) {
        let requests: Vec<_> = actions.iter().filter(|action| !matches!(action, Action::Read(_))).map(to_request).collect();
        let (outcomes, awaited) = run(&requests, &[1]);
        let expected: Vec<_> = outcomes.into_iter().flatten().map(|outcome| outcome.map(|_| Response::Empty)).collect();
        let mut unawaited = TestStore::in_memory();
        prop_assert_eq!(unawaited.apply_unawaited(requests), expected);
        unawaited.wait_compaction(unawaited.store.compact_revision());
        prop_assert_eq!(unawaited.store.hash().unwrap(), awaited.store.hash().unwrap());
    }

    #[test]
    fn apply_is_deterministic_across_batching_and_crashes(
        actions in actions(60),
        batch_sizes in proptest::collection::vec(0usize..8, 1..12),
    ) {
        let requests: Vec<_> = actions.iter().filter(|action| !matches!(action, Action::Read(_))).map(to_request).collect();
        let (outcomes, unbatched) = run(&requests, &[1]);
        let (others, batched) = run(&requests, &batch_sizes);
        prop_assert_eq!(outcomes, others);
        prop_assert_eq!(unbatched.store.hash_kv(0).unwrap(), batched.store.hash_kv(0).unwrap());
        prop_assert_eq!(unbatched.store.hash().unwrap(), batched.store.hash().unwrap());
        prop_assert_eq!(unbatched.store.size().in_use, batched.store.size().in_use);
        for id in unbatched.store.leases() {
            prop_assert_eq!(unbatched.store.lease(id), batched.store.lease(id));
        }
    }
}

#[test]
fn replay_restores_unflushed_writes_after_crash() {
    let dir = tempfile::tempdir().unwrap();
    let (store_dir, crashed) = (dir.path().join("store"), dir.path().join("crashed"));
    let mut subject = TestStore::in_dir(&store_dir);
    subject.apply_all(vec![put("a", "1"), put("b", "1"), delete("a", "")]);
    let flushed = subject.store.flush().unwrap();
    assert_eq!((flushed.index, subject.store.flushed()), (3, flushed));
    let lost = vec![put("a", "2"), put_leased("c", "1", 0), grant(7), put_leased("d", "1", 7)];
    let outcomes = subject.apply_all(lost.clone());
    assert_eq!(subject.store.flushed(), flushed);
    // Copy the files to get the state after a crash. Closing the store would flush it.
    copy_dir(&store_dir, &crashed);
    let hash = subject.store.hash().unwrap();
    drop(subject);

    let mut subject = TestStore::in_dir(&crashed);
    assert_eq!((subject.store.applied(), subject.store.flushed()), (flushed, flushed));
    assert_eq!((subject.value("a"), subject.store.leases()), (None, vec![]));
    assert_eq!(subject.apply_all(lost), outcomes);
    assert_eq!(subject.store.hash().unwrap(), hash);
}
