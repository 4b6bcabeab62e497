//! Serializes responses to JSON. Small ones are serialized inline. A large one gets its own thread, and is streamed to
//! the client as it is produced.

use std::io::{self, Write};
use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use prost_reflect::DynamicMessage;
use quorate_machine::background::{self, Slices};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::codec::Encoded;
use super::json;
use super::reply::{self, Line};
use crate::turns;

/// Largest message that is converted inline on the async runtime. This takes about a millisecond.
pub const SMALL_BYTES: usize = 128 << 10;
const PIECE_BYTES: usize = 64 << 10;
/// Estimated upper bound on the ratio of JSON size to protobuf size. Small key-value pairs expand most, because of
/// field names and decimal numbers.
const GROWTH: usize = 16;

pub type Pieces = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// A message serialized as JSON.
pub enum Text {
    Whole(Bytes),
    Pieces(Pieces),
}

impl Text {
    pub async fn of(message: Encoded) -> Result<Self, Status> {
        if message.bytes() <= SMALL_BYTES {
            return reply::message(&message.decode()?).map(Self::Whole);
        }
        // Size the channel for the whole output, so that a slow client never blocks the thread.
        let bytes = message.bytes();
        let (to, mut pieces) = mpsc::channel(1 + bytes * GROWTH / PIECE_BYTES);
        let write = move || {
            let mut writer = Writer { written: Vec::new(), to: to.clone(), slices: Slices::begin() };
            if let Err(status) = message.decode().and_then(|message| writer.write_message(&message)) {
                // Ignore the error: the client may have disconnected.
                let _ = to.blocking_send(Err(status));
            }
        };
        background::start("json", write).await.map_err(|error| Status::internal(error.to_string()))?;
        let first = pieces.recv().await.transpose()?;
        let rest = turns::between(ReceiverStream::new(pieces), PIECE_BYTES);
        Ok(Self::Pieces(stream::iter(first.map(Ok)).chain(rest).boxed()))
    }

    pub async fn whole(self) -> Result<Bytes, Status> {
        match self {
            Self::Whole(text) => Ok(text),
            Self::Pieces(pieces) => Ok(pieces.try_collect::<Vec<_>>().await?.concat().into()),
        }
    }
}

/// Converts a message of a stream to a line.
pub async fn line(message: Encoded) -> Line {
    let bytes = message.bytes();
    let write = move || message.decode().map_or_else(|status| Line::error(&status), |message| Line::result(&message));
    if bytes <= SMALL_BYTES {
        return write();
    }
    background::run("json", write).await.unwrap_or_else(|error| Line::error(&Status::internal(error.to_string())))
}

struct Writer {
    written: Vec<u8>,
    to: mpsc::Sender<Result<Bytes, Status>>,
    slices: Slices,
}

impl Writer {
    fn write_message(&mut self, message: &DynamicMessage) -> Result<(), Status> {
        let written = serde_json::to_writer(&mut *self, &json::Written(message)).map_err(io::Error::from);
        written.and_then(|()| self.flush()).map_err(|error| reply::not_written(&error))
    }
}

impl Write for Writer {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.written.extend_from_slice(text);
        if self.written.len() >= PIECE_BYTES {
            self.flush()?;
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.slices.part_done();
        let piece = std::mem::replace(&mut self.written, Vec::with_capacity(PIECE_BYTES));
        self.to.blocking_send(Ok(piece.into())).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_reflect::DescriptorPool;
    use quorate_proto::etcdserverpb::RangeResponse;
    use quorate_proto::mvccpb::KeyValue;

    use super::*;

    fn range(reply: Vec<u8>) -> Encoded {
        let pool = DescriptorPool::decode(quorate_proto::DESCRIPTORS).unwrap();
        Encoded::new(pool.get_message_by_name("etcdserverpb.RangeResponse").unwrap(), reply.into())
    }

    #[tokio::test]
    async fn large_message_is_chunked_without_changing_json() {
        for (pairs, value_bytes) in [(10_000, 10), (1, 1 << 20), (1, 10)] {
            let pair = KeyValue { key: "key".into(), value: vec![b'v'; value_bytes].into(), ..Default::default() };
            let reply = RangeResponse { kvs: vec![pair; pairs], count: pairs as i64, ..Default::default() };
            let message = range(reply.encode_to_vec());
            let expected = reply::message(&message.clone().decode().unwrap()).unwrap();
            let is_large = message.bytes() > SMALL_BYTES;
            let text = Text::of(message).await.unwrap();
            assert_eq!(matches!(text, Text::Pieces(_)), is_large);
            assert!(text.whole().await.unwrap() == expected, "{pairs} pairs of {value_bytes} bytes");
        }
    }

    #[tokio::test]
    async fn invalid_protobuf_fails_at_any_size() {
        for bytes in [10, 1 << 20] {
            assert!(Text::of(range(vec![0xff; bytes])).await.is_err());
        }
    }
}
