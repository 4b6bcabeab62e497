//! A KV response with the memory and the snapshot that it holds.

use std::sync::Arc;

use quorate_proto::EncodedKeyValue;
use quorate_proto::served::etcdserverpb::{self as pb, response_op::Response as Op};
use quorate_store::StoredPairs;
use tonic::{Response, Status};

use super::read::CHARGED_BYTES;
use super::sections::{Pairs, Sections};
use super::{KvResponse, LARGE_BYTES, MANY_PAIRS};
use crate::client::kv::read_limiter::ReadLimiter;
use crate::memory::{Charge, Reservation};

pub struct Reply<R> {
    pub message: R,
    /// For each range of a streamed read, the pairs that `message` lacks.
    pub(super) stored: Vec<StoredPairs>,
    pub(super) reservation: Option<Reservation>,
    /// For a response that is too small for a reservation.
    pub(super) charge: Option<Arc<Charge>>,
}

impl<R> From<R> for Reply<R> {
    fn from(message: R) -> Self {
        Self { message, stored: Vec::new(), reservation: None, charge: None }
    }
}

impl<R> Reply<R> {
    pub fn map<T>(self, convert: impl FnOnce(R) -> T) -> Reply<T> {
        Reply {
            message: convert(self.message),
            stored: self.stored,
            reservation: self.reservation,
            charge: self.charge,
        }
    }

    pub fn stored_counts(&self) -> impl Iterator<Item = usize> {
        self.stored.iter().map(StoredPairs::count)
    }

    pub fn stored_bytes(&self) -> usize {
        self.stored.iter().map(StoredPairs::encoded_bytes).sum()
    }
}

impl Reply<()> {
    /// Completes a write's reply. A small response frees what the other branch would have needed.
    pub fn with_message<R: KvResponse>(self, message: R) -> Reply<R> {
        if message.pairs() <= MANY_PAIRS && message.pair_bytes() < CHARGED_BYTES {
            message.into()
        } else {
            self.map(|()| message)
        }
    }
}

impl<R: KvResponse> Reply<R> {
    /// Returns false if tonic may encode `message` as it is.
    pub fn is_large(&self) -> bool {
        self.reservation.is_some()
            || !self.stored.is_empty()
            || self.message.pairs() > MANY_PAIRS
            || self.message.pair_bytes() > LARGE_BYTES
    }

    pub fn into_small_response(self) -> Response<R> {
        let mut response = Response::new(self.message);
        if let Some(charge) = self.charge {
            response.extensions_mut().insert(charge);
        }
        response
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let stored: usize = self.stored.iter().map(StoredPairs::memory_bytes).sum();
        stored + self.message.pair_bytes() + self.message.pairs() * size_of::<EncodedKeyValue>()
    }

    /// Also returns the message with placeholders for its pairs.
    pub(super) fn split(mut self) -> (R, Sections) {
        let mut sections = self.message.take_sections(&mut self.stored.into_iter());
        sections.reservation = self.reservation;
        (self.message, sections)
    }
}

impl Reply<pb::TxnResponse> {
    /// Returns the response with all its pairs. Only a transaction that consists of ranges has stored ones.
    pub async fn load(mut self, reads: &ReadLimiter) -> Result<pb::TxnResponse, Status> {
        for (operation, mut pairs) in self.message.responses.iter_mut().zip(self.stored.into_iter().map(Pairs::Stored))
        {
            while let Some(Op::ResponseRange(range)) = &mut operation.response
                && let Some(page) = pairs.next_page(reads).await?
            {
                range.kvs.extend(page);
            }
        }
        Ok(self.message)
    }
}
