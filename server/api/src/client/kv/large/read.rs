//! Runs a read within the member's memory for responses.

use std::sync::Arc;

use quorate_activity::Client;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::{Error, PAGE_BYTES, ReadSize, Store, Streamed};
use tonic::Status;

use super::{KvResponse, LARGE_BYTES, Reply};
use crate::client::Member;
use crate::client::kv::ranges;
use crate::client::kv::read_limiter::ReadLimiter;
use crate::memory::{Account, Charge, Pool, Reservation};
use crate::status;

/// Matters if the values of a `RangeStream` grow from one chunk to the next.
const MAX_CHUNK_BYTES: usize = 16 << 20;
/// The size of a chunk if the pool is full.
const MIN_CHUNK_BYTES: usize = 64 << 10;
/// Smaller responses never wait for their connection.
pub(super) const CHARGED_BYTES: usize = 8 << 10;

pub trait Read: Send + 'static {
    type Response: KvResponse;

    /// Returns whether it has reduced a read of this size, toward `max_bytes` of memory.
    fn shrink(&mut self, _size: ReadSize, _max_bytes: usize) -> bool {
        false
    }

    fn size(&self, store: &Store) -> ReadSize;
    fn buffer(&self, store: &Store) -> Result<Self::Response, Error>;
    fn stream(&self, store: &Store) -> Result<Streamed<Self::Response>, Error>;
}

impl Read for pb::RangeRequest {
    type Response = pb::RangeResponse;

    fn size(&self, store: &Store) -> ReadSize {
        store.read_size(self)
    }

    fn buffer(&self, store: &Store) -> Result<Self::Response, Error> {
        store.range(self)
    }

    fn stream(&self, store: &Store) -> Result<Streamed<Self::Response>, Error> {
        store.stream_range(self)
    }
}

impl Read for Arc<pb::TxnRequest> {
    type Response = pb::TxnResponse;

    fn size(&self, store: &Store) -> ReadSize {
        let both_branches: ReadSize = ranges(self).map(|range| store.read_size(range)).sum();
        if both_branches.buffered_bytes <= LARGE_BYTES || self.compare.is_empty() && self.failure.is_empty() {
            both_branches
        } else {
            store.txn_size(self)
        }
    }

    fn buffer(&self, store: &Store) -> Result<Self::Response, Error> {
        store.read_txn(self)
    }

    fn stream(&self, store: &Store) -> Result<Streamed<Self::Response>, Error> {
        store.stream_txn(self)
    }
}

/// Reads a few cached keys on this thread.
pub fn try_range(
    member: &Member,
    account: Option<&Arc<Account>>,
    request: &pb::RangeRequest,
) -> Option<Reply<pb::RangeResponse>> {
    let mut reply = Reply::from(member.store().try_range(request)?);
    if reply.is_large() {
        reply.reservation = Some(member.memory().buffered.try_reserve(with_json(reply.memory_bytes()))?);
    } else if let (Some(account), bytes @ CHARGED_BYTES..) = (account, reply.message.pair_bytes()) {
        reply.charge = Some(account.try_charge_response(bytes)?.into());
    }
    Some(reply)
}

/// Reads on a blocking thread, so that it doesn't stall client and peer traffic.
pub async fn read<R: Read>(
    member: &Member,
    account: Option<Arc<Account>>,
    client: impl FnOnce() -> Client,
    limiter: &ReadLimiter,
    mut request: R,
) -> Result<Reply<R::Response>, Status> {
    let mut charge = None;
    let reply = loop {
        let (store, pool, account) = (member.store().clone(), member.memory().buffered.clone(), account.clone());
        match limiter.run(move || try_buffer(request, &store, &pool, account, charge)).await? {
            Attempt::Done(reply) => break reply,
            Attempt::NeedsCharge(unread, account, bytes) => {
                (request, charge) = (unread, Some(account.charge_response(bytes).await?))
            }
            Attempt::NeedsStream(request, size) => {
                let reservation =
                    member.memory().streamed.reserve(&client(), size.streamed_bytes + page_bytes(size)).await;
                let store = member.store().clone();
                break member
                    .streamed_reads()
                    .run(move || Ok(reserved(request.stream(&store)?, reservation, size)))
                    .await?;
            }
        }
    };
    reply.map_err(status::store)
}

enum Attempt<R: Read> {
    Done(Result<Reply<R::Response>, Error>),
    /// The connection has too many unsent responses for this many bytes.
    NeedsCharge(R, Arc<Account>, usize),
    NeedsStream(R, ReadSize),
}

fn try_buffer<R: Read>(
    mut request: R,
    store: &Store,
    pool: &Pool,
    account: Option<Arc<Account>>,
    mut charge: Option<Charge>,
) -> Attempt<R> {
    let size = loop {
        let size = request.size(store);
        if size.buffered_bytes <= LARGE_BYTES {
            break size;
        }
        if request.shrink(size, MAX_CHUNK_BYTES) {
            continue;
        }
        if let Some(reservation) = pool.try_reserve(size.buffered_bytes + page_bytes(size)) {
            return Attempt::Done(
                request.buffer(store).map(|message| reserved((message, Vec::new()), reservation, size)),
            );
        }
        // A client that reads several streams in turn would otherwise wait for itself.
        if !request.shrink(size, MIN_CHUNK_BYTES) {
            return Attempt::NeedsStream(request, size);
        }
    };
    if let (Some(account), None, bytes @ CHARGED_BYTES..) = (account, &charge, size.pair_bytes) {
        charge = account.try_charge_response(bytes);
        if charge.is_none() {
            return Attempt::NeedsCharge(request, account, bytes);
        }
    }
    Attempt::Done(request.buffer(store).map(|message| Reply { charge: charge.map(Arc::new), ..message.into() }))
}

fn reserved<R: KvResponse>((message, stored): Streamed<R>, mut reservation: Reservation, size: ReadSize) -> Reply<R> {
    let reply = Reply { message, stored, reservation: None, charge: None };
    reservation.resize(reply.memory_bytes() + page_bytes(size));
    Reply { reservation: Some(reservation), ..reply }
}

pub(super) fn page_bytes(size: ReadSize) -> usize {
    with_json(size.pair_bytes.min(PAGE_BYTES + size.max_pair_bytes))
}

/// While pairs are sent, their JSON may be in memory too. Base64 and the field names add about half.
fn with_json(bytes: usize) -> usize {
    bytes + bytes * 3 / 2
}
