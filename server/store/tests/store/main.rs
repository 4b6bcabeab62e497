//! Tests of the store's guarantees, on every backend.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "in a test, that is the report")]

mod alarms;
mod compaction;
mod concurrency;
mod failed_writes;
mod kv;
mod large_requests;
mod leases;
mod model;
mod quotas;
mod repairing;
mod restart;
mod rules;
mod scrubbing;
mod snapshots;
mod txn;
mod watching;

use std::{path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_proto::{
    EncodedKeyValue,
    mvccpb::KeyValue,
    served::etcdserverpb::{self as pb, request_op::Request},
};
use quorate_store::{
    Error, Options, RequestError, Store,
    apply::{Entry, Outcome, Payload, Response, Writer},
    backend::MemoryBackend,
};

/// The store under test, and the log index of its last entry.
struct TestStore {
    store: Store,
    writer: Writer,
    index: u64,
}

fn options() -> Options {
    // Use small batches, so that each compaction takes several steps.
    Options {
        compaction_batch_rows: 3,
        compaction_pause: Duration::from_micros(1),
        cache_bytes: 1 << 20,
        ..Options::default()
    }
}

impl TestStore {
    fn in_memory() -> Self {
        Self::on(&MemoryBackend::default())
    }

    fn on(memory: &MemoryBackend) -> Self {
        Self::new(Store::open_on(Arc::new(memory.clone()), options()).unwrap())
    }

    fn in_dir(dir: &Path) -> Self {
        Self::new(Store::open(dir, options()).unwrap())
    }

    fn new((store, writer): (Store, Writer)) -> Self {
        let index = store.applied().index;
        Self { store, writer, index }
    }

    fn apply(&mut self, request: pb::InternalRaftRequest) -> Outcome {
        self.apply_all(vec![request]).remove(0)
    }

    fn apply_all(&mut self, requests: Vec<pb::InternalRaftRequest>) -> Vec<Outcome> {
        let store = self.store.clone();
        let _awaited = store.await_response(0);
        self.apply_unawaited(requests)
    }

    fn apply_unawaited(&mut self, requests: Vec<pb::InternalRaftRequest>) -> Vec<Outcome> {
        let entries = requests.into_iter().map(|request| {
            self.index += 1;
            Entry { position: Position::new(2, self.index), payload: Payload::Request(Box::new(request)) }
        });
        let entries = entries.collect();
        self.writer.apply(entries).unwrap()
    }

    /// Installs a checkpoint as a snapshot.
    fn install_snapshot(&mut self, dir: &Path) -> Result<(), Error> {
        let prepared = self.store.prepare(dir)?;
        self.writer.install_snapshot(prepared)
    }

    fn put(&mut self, key: &str, value: &str) -> i64 {
        match self.apply(put(key, value)) {
            Ok(Response::Put(response)) => response.header.unwrap().revision,
            other => panic!("{other:?}"),
        }
    }

    fn delete(&mut self, key: &str, range_end: &str) -> pb::DeleteRangeResponse {
        match self.apply(delete(key, range_end)) {
            Ok(Response::DeleteRange(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    fn txn(&mut self, request: pb::TxnRequest) -> pb::TxnResponse {
        match self.apply(pb::InternalRaftRequest { txn: Some(request), ..Default::default() }) {
            Ok(Response::Txn(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    fn compact(&mut self, revision: i64) {
        self.apply(compact(revision)).unwrap();
        self.wait_compaction(revision);
    }

    fn wait_compaction(&self, revision: i64) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let done = async { tokio::time::timeout(Duration::from_secs(30), self.store.wait_compaction(revision)).await };
        runtime.block_on(done).expect("the compaction timed out").unwrap();
    }

    fn grant(&mut self, id: i64) {
        self.apply(grant(id)).unwrap();
    }

    fn range(&self, request: pb::RangeRequest) -> pb::RangeResponse {
        self.store.range(&request).unwrap()
    }

    fn get(&self, key: &str) -> Option<KeyValue> {
        pairs(&self.range(range(key, "")).kvs).pop()
    }

    fn value(&self, key: &str) -> Option<String> {
        self.get(key).map(|pair| string(&pair.value))
    }
}

/// Runs the test on both backends.
fn on_each_backend(test: impl Fn(TestStore)) {
    test(TestStore::in_memory());
    let dir = tempfile::tempdir().unwrap();
    test(TestStore::in_dir(dir.path()));
}

fn bytes(value: &str) -> Bytes {
    Bytes::copy_from_slice(value.as_bytes())
}

fn string(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

fn pairs(encoded: &[EncodedKeyValue]) -> Vec<KeyValue> {
    encoded.iter().map(|pair| pair.decode().unwrap()).collect()
}

fn keys(encoded: &[EncodedKeyValue]) -> Vec<String> {
    pairs(encoded).iter().map(|pair| string(&pair.key)).collect()
}

fn range(key: &str, range_end: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: bytes(key), range_end: bytes(range_end), ..Default::default() }
}

fn put(key: &str, value: &str) -> pb::InternalRaftRequest {
    put_with(pb::PutRequest { key: bytes(key), value: bytes(value), ..Default::default() })
}

fn put_with(request: pb::PutRequest) -> pb::InternalRaftRequest {
    pb::InternalRaftRequest { put: Some(request), ..Default::default() }
}

fn put_leased(key: &str, value: &str, lease: i64) -> pb::InternalRaftRequest {
    put_with(pb::PutRequest { key: bytes(key), value: bytes(value), lease, ..Default::default() })
}

fn delete(key: &str, range_end: &str) -> pb::InternalRaftRequest {
    let request = pb::DeleteRangeRequest { key: bytes(key), range_end: bytes(range_end), prev_kv: true };
    pb::InternalRaftRequest { delete_range: Some(request), ..Default::default() }
}

fn compact(revision: i64) -> pb::InternalRaftRequest {
    let request = pb::CompactionRequest { revision, physical: false };
    pb::InternalRaftRequest { compaction: Some(request), ..Default::default() }
}

fn grant(id: i64) -> pb::InternalRaftRequest {
    let request = pb::LeaseGrantRequest { id, ttl: 60 };
    pb::InternalRaftRequest { lease_grant: Some(request), ..Default::default() }
}

fn revoke(id: i64) -> pb::InternalRaftRequest {
    pb::InternalRaftRequest { lease_revoke: Some(pb::LeaseRevokeRequest { id }), ..Default::default() }
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn put_op(key: &str, value: &str) -> pb::RequestOp {
    op(Request::RequestPut(pb::PutRequest { key: bytes(key), value: bytes(value), ..Default::default() }))
}

fn range_op(request: pb::RangeRequest) -> pb::RequestOp {
    op(Request::RequestRange(request))
}

fn delete_op(key: &str, range_end: &str) -> pb::RequestOp {
    op(Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: bytes(key),
        range_end: bytes(range_end),
        prev_kv: false,
    }))
}

fn request_error<T: std::fmt::Debug>(result: Result<T, Error>) -> RequestError {
    match result {
        Err(Error::Rejected(error)) => error,
        other => panic!("{other:?}"),
    }
}
