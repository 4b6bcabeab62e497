//! Serializes responses to JSON. Small ones are serialized inline. A large one gets its own thread, and is streamed to
//! the client as it is produced.

use std::io::{self, Write};
use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use prost_reflect::DynamicMessage;
use quorate_machine::background::{self, YieldTimer};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::codec::Encoded;
use super::json;
use super::responses::{self, Line};
use crate::coop;

/// Largest message that is converted inline on the async runtime. This takes about a millisecond.
pub const MAX_INLINE_BYTES: usize = 128 << 10;
const CHUNK_BYTES: usize = 64 << 10;
/// Estimated upper bound on the ratio of JSON size to protobuf size. Small key-value pairs expand most, because of
/// field names and decimal numbers.
const MAX_EXPANSION: usize = 16;

pub type ChunkStream = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// A message serialized as JSON.
pub enum JsonBody {
    Buffered(Bytes),
    Chunked(ChunkStream),
}

impl JsonBody {
    pub async fn serialize(message: Encoded) -> Result<Self, Status> {
        if message.bytes() <= MAX_INLINE_BYTES {
            return responses::message(&message.decode()?).map(Self::Buffered);
        }
        // Size the channel for the whole output, so that a slow client never blocks the thread.
        let bytes = message.bytes();
        let (sender, mut chunks) = mpsc::channel(1 + bytes * MAX_EXPANSION / CHUNK_BYTES);
        let write = move || {
            let mut writer = Writer { buffer: Vec::new(), sender: sender.clone(), slices: YieldTimer::start() };
            if let Err(status) = message.decode().and_then(|message| writer.write_message(&message)) {
                // Ignore the error: the client may have disconnected.
                let _ = sender.blocking_send(Err(status));
            }
        };
        background::start("json", write).await.map_err(|error| Status::internal(error.to_string()))?;
        let first = chunks.recv().await.transpose()?;
        let rest = coop::with_yields(ReceiverStream::new(chunks), CHUNK_BYTES);
        Ok(Self::Chunked(stream::iter(first.map(Ok)).chain(rest).boxed()))
    }

    pub async fn into_bytes(self) -> Result<Bytes, Status> {
        match self {
            Self::Buffered(text) => Ok(text),
            Self::Chunked(chunks) => Ok(chunks.try_collect::<Vec<_>>().await?.concat().into()),
        }
    }
}

/// Serializes one message of a streaming response as a JSON line.
pub async fn line(message: Encoded) -> Line {
    let bytes = message.bytes();
    let write = move || message.decode().map_or_else(|status| Line::error(&status), |message| Line::result(&message));
    if bytes <= MAX_INLINE_BYTES {
        return write();
    }
    background::run("json", write).await.unwrap_or_else(|error| Line::error(&Status::internal(error.to_string())))
}

struct Writer {
    buffer: Vec<u8>,
    sender: mpsc::Sender<Result<Bytes, Status>>,
    slices: YieldTimer,
}

impl Writer {
    fn write_message(&mut self, message: &DynamicMessage) -> Result<(), Status> {
        let written = serde_json::to_writer(&mut *self, &json::AsJson(message)).map_err(io::Error::from);
        written.and_then(|()| self.flush()).map_err(|error| responses::serialize_error(&error))
    }
}

impl Write for Writer {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(text);
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.slices.maybe_yield();
        let chunk = std::mem::replace(&mut self.buffer, Vec::with_capacity(CHUNK_BYTES));
        self.sender.blocking_send(Ok(chunk.into())).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_reflect::DescriptorPool;
    use quorate_proto::etcdserverpb::RangeResponse;
    use quorate_proto::mvccpb::KeyValue;

    use super::*;

    fn range(response: Vec<u8>) -> Encoded {
        let pool = DescriptorPool::decode(quorate_proto::DESCRIPTORS).unwrap();
        Encoded::new(pool.get_message_by_name("etcdserverpb.RangeResponse").unwrap(), response.into())
    }

    #[tokio::test]
    async fn large_message_is_chunked_without_changing_json() {
        for (pairs, value_bytes) in [(10_000, 10), (1, 1 << 20), (1, 10)] {
            let pair = KeyValue { key: "key".into(), value: vec![b'v'; value_bytes].into(), ..Default::default() };
            let response = RangeResponse { kvs: vec![pair; pairs], count: pairs as i64, ..Default::default() };
            let message = range(response.encode_to_vec());
            let expected = responses::message(&message.clone().decode().unwrap()).unwrap();
            let is_large = message.bytes() > MAX_INLINE_BYTES;
            let text = JsonBody::serialize(message).await.unwrap();
            assert_eq!(matches!(text, JsonBody::Chunked(_)), is_large);
            assert!(text.into_bytes().await.unwrap() == expected, "{pairs} pairs of {value_bytes} bytes");
        }
    }

    #[tokio::test]
    async fn invalid_protobuf_fails_at_any_size() {
        for bytes in [10, 1 << 20] {
            assert!(JsonBody::serialize(range(vec![0xff; bytes])).await.is_err());
        }
    }
}
