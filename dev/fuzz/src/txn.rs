//! Fuzz target for transactions: validation, encoding as a Raft entry, and apply.

use std::sync::Arc;

use prost::Message;
use quorate_api::client::kv::check::{is_read_only, txn as check_txn};
use quorate_format::position::Position;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::apply::{Entry, Outcome, Payload};
use quorate_store::backend::MemoryBackend;
use quorate_store::{Options, Store, Writer};

use crate::{Verdict, rejected};

/// Default of `--max-txn-ops`.
const MAX_OPS: usize = 128;
/// How often the transaction is applied. Each run sees the writes of the earlier ones.
const APPLY_COUNT: u64 = 3;

/// Fuzzes a `TxnRequest`. A valid one must round-trip through a Raft entry, and apply deterministically to two stores.
pub fn txn(input: &[u8]) -> Verdict {
    let Ok(request) = pb::TxnRequest::decode(input) else { return Verdict::Rejected };
    if let Err(status) = check_txn(&request, MAX_OPS) {
        return rejected(status.message());
    }
    let entry = pb::InternalRaftRequest { txn: Some(request.clone()), ..Default::default() };
    assert_eq!(pb::InternalRaftRequest::decode(&*entry.encode_to_vec()).as_ref(), Ok(&entry));

    let (one, other) = (apply(&entry), apply(&entry));
    assert_eq!(one.outcomes, other.outcomes);
    assert_eq!(one.store.hash().expect("a store in memory"), other.store.hash().expect("a store in memory"));
    if is_read_only(&request) {
        assert_eq!(one.store.revision(), 1, "a transaction with only ranges has written something");
    }
    let _ = one.store.read_txn(&request);
    Verdict::Accepted
}

struct Applied {
    store: Store,
    outcomes: Vec<Outcome>,
    /// Stops the store's background work when it's dropped.
    _writer: Writer,
}

fn apply(request: &pb::InternalRaftRequest) -> Applied {
    let (store, mut writer) =
        Store::open_on(Arc::new(MemoryBackend::default()), Options::default()).expect("a store in memory");
    let entry =
        |index| Entry { position: Position::new(1, index), payload: Payload::Request(Box::new(request.clone())) };
    let awaited = store.await_response(0);
    let outcomes = writer.apply((1..=APPLY_COUNT).map(entry).collect()).expect("a store in memory");
    drop(awaited);
    Applied { store, outcomes, _writer: writer }
}
