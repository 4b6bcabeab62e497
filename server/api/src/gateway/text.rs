//! Conversion of replies to JSON. Small replies are converted on the thread that serves the connection. Each large reply gets a
//! thread of its own, and the client reads the text while the rest is being written.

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

/// Size up to which a message is read or written on the serving thread. This takes about a millisecond.
pub const SMALL_BYTES: usize = 128 << 10;
const PIECE_BYTES: usize = 64 << 10;
/// Estimated upper limit for the growth of a message in JSON. Small pairs grow most, because field names and numbers need
/// several times as much space.
const GROWTH: usize = 16;

pub type Pieces = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// JSON text of a message.
pub enum Text {
    Whole(Bytes),
    Pieces(Pieces),
}

impl Text {
    pub async fn of(message: Encoded) -> Result<Self, Status> {
        if message.bytes() <= SMALL_BYTES {
            return reply::message(&message.decode()?).map(Self::Whole);
        }
        // The channel has space for the whole text, so that the thread doesn't wait for the client.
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
    async fn a_large_message_comes_in_pieces_and_is_the_same_text() {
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
    async fn bytes_that_are_not_a_message_are_an_error_whatever_their_size() {
        for bytes in [10, 1 << 20] {
            assert!(Text::of(range(vec![0xff; bytes])).await.is_err());
        }
    }
}
