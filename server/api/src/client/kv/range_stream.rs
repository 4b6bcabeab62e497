//! `RangeStream`: returns a range in chunks that are all read at one revision. The whole response is never in memory.

use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use futures::Stream;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::{Error, ReadSize, Store, Streamed};
use tonic::Status;

use super::large::{self, Reply};
use crate::client::auth::Credentials;
use crate::client::member::{Member, Permit};

pub type Chunks = Pin<Box<dyn Stream<Item = Result<Reply<pb::RangeStreamResponse>, Status>> + Send>>;

/// Number of keys in the first chunk. A small chunk is sent quickly, and is enough to estimate the mean key-value size.
const FIRST_CHUNK_KEYS: i64 = 10;
const MAX_CHUNK_KEYS: i64 = 16 << 10;

/// The read of one chunk. It is always buffered, because the next one begins after its last key.
struct Chunk(pb::RangeRequest);

impl large::Read for Chunk {
    type Response = pb::RangeResponse;

    fn shrink(&mut self, size: ReadSize, max_bytes: usize) -> bool {
        let limit = self.0.limit.min(size.pairs as i64);
        let shrinks = size.buffered_bytes > max_bytes && limit > 1;
        if shrinks {
            self.0.limit = (limit * max_bytes as i64 / size.buffered_bytes as i64).clamp(1, limit / 2);
        }
        shrinks
    }

    fn size(&self, store: &Store) -> ReadSize {
        let size = store.read_size(&self.0);
        ReadSize { streamed_bytes: size.buffered_bytes, ..size }
    }

    fn buffer(&self, store: &Store) -> Result<Self::Response, Error> {
        store.range(&self.0)
    }

    fn stream(&self, store: &Store) -> Result<Streamed<Self::Response>, Error> {
        Ok((self.buffer(store)?, Vec::new()))
    }
}

struct Cursor {
    member: Member,
    credentials: Credentials,
    permit: Permit,
    /// Unread part of the range. The first chunk pins its revision.
    remaining: pb::RangeRequest,
    /// Number of keys left until the request's `limit`; 0 if unlimited.
    limit: i64,
    chunk_keys: i64,
    /// Count and header for the whole range. They come from the first chunk, and are sent with the last.
    summary: Option<(i64, Option<pb::ResponseHeader>)>,
}

pub fn start(member: Member, credentials: Credentials, permit: Permit, request: pb::RangeRequest) -> Chunks {
    let limit = request.limit;
    let cursor =
        Cursor { member, credentials, permit, limit, remaining: request, chunk_keys: FIRST_CHUNK_KEYS, summary: None };
    Box::pin(futures::stream::unfold(Some(cursor), |cursor| async move {
        let cursor = cursor?;
        match cursor.next().await {
            Ok((chunk, cursor)) => {
                Some((Ok(chunk.map(|part| pb::RangeStreamResponse { range_response: Some(part) })), cursor))
            }
            Err(status) => Some((Err(status), None)),
        }
    }))
}

impl Cursor {
    async fn read(&self) -> Result<Reply<pb::RangeResponse>, Status> {
        let mut request = self.remaining.clone();
        request.limit = if self.limit > 0 { self.chunk_keys.min(self.limit) } else { self.chunk_keys };
        if request.count_only {
            request.limit = self.limit;
        }
        large::read(
            &self.member,
            None,
            || self.member.client(&self.credentials),
            self.member.page_reads(),
            Chunk(request),
        )
        .await
    }

    async fn next(mut self) -> Result<(Reply<pb::RangeResponse>, Option<Self>), Status> {
        let mut reply = self.read().await?;
        let part = &mut reply.message;
        let pb::RangeRequest { key, range_end, .. } = &self.remaining;
        self.member
            .confirm_or_authorize(self.permit, &self.credentials, |caller, auth| {
                caller.check_read(auth, key, range_end)
            })
            .await?;
        if self.summary.is_none() {
            let revision = part.header.as_ref().map(|header| header.revision).unwrap_or_default();
            if self.remaining.revision <= 0 {
                self.remaining.revision = revision;
            }
            self.member.fill_header(&mut part.header);
            self.summary = Some((part.count, part.header));
        }
        let kvs = std::mem::take(&mut part.kvs);
        let sent = kvs.len() as i64;
        if self.limit > 0 {
            self.limit -= sent;
        }
        let limited = self.remaining.limit > 0 && self.limit <= 0;
        let last = !part.more || limited || sent == 0;
        if last {
            let (count, header) = self.summary.take().unwrap_or_default();
            *part = pb::RangeResponse { header, kvs, more: part.more, count };
            return Ok((reply, None));
        }
        let bytes: usize = kvs.iter().map(|kv| kv.as_bytes().len()).sum();
        let mean = (bytes as i64 / sent).max(1);
        self.chunk_keys = (self.member.limits().max_request_bytes as i64 / mean).clamp(1, MAX_CHUNK_KEYS);
        let last_key = kvs.last().map(|kv| kv.decode()).transpose();
        let last_key = last_key.map_err(|error| Status::internal(error.to_string()))?.map(|kv| kv.key);
        self.remaining.key = successor(&last_key.unwrap_or_default());
        *part = pb::RangeResponse { kvs, ..Default::default() };
        Ok((reply, Some(self)))
    }
}

/// Returns the immediate successor of a key.
fn successor(key: &Bytes) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.extend_from_slice(&[0]);
    next.freeze()
}

#[cfg(test)]
mod tests {
    use super::large::Read;
    use super::*;

    #[test]
    fn chunk_stops_shrinking_at_one_key_even_if_sort_reads_more() {
        let mut chunk = Chunk(pb::RangeRequest { limit: 10, ..Default::default() });
        let size = ReadSize { pairs: 2, buffered_bytes: 1000, ..ReadSize::default() };
        assert_eq!((chunk.shrink(size, 10), chunk.shrink(size, 10), chunk.0.limit), (true, false, 1));
    }
}
