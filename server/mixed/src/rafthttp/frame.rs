//! Messages in an HTTP body. Each follows its length, a big-endian `u64`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::TryStreamExt;
use prost::Message as _;
use quorate_telemetry::traffic::Meter;
use tokio::time::timeout;

use super::Error;
use crate::message::{Kind, Message};

/// etcd's limit.
pub const MESSAGE_BYTES_MAX: usize = 512 << 20;
/// Beyond this, memory is allocated only for the bytes that have arrived.
const PREALLOCATED_BYTES_MAX: usize = 4 << 20;
/// Without TLS, etcd closes a stream after five seconds without data, whatever its timing flags are.
pub const LINK_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the message that keeps an idle stream open. It isn't for Raft. Quorate sets its `reject` while the sender's
/// disk is full, which etcd ignores.
pub fn link_heartbeat() -> Message {
    Message { kind: Kind::Heartbeat as i32, ..Message::default() }
}

pub fn is_link_heartbeat(message: &Message) -> bool {
    message.kind() == Kind::Heartbeat && message.from == 0 && message.to == 0
}

pub fn encode(message: &Message, buffer: &mut BytesMut) {
    let length = message.encoded_len();
    buffer.reserve(size_of::<u64>() + length);
    buffer.put_u64(length as u64);
    // Can't fail, because the buffer grows.
    let _ = message.encode(buffer);
}

pub struct Reader {
    body: BodyDataStream,
    unread: Bytes,
    /// The longest wait for more data.
    stall_timeout: Duration,
    meter: Arc<dyn Meter>,
}

impl Reader {
    pub fn new(body: Body, stall_timeout: Duration, meter: Arc<dyn Meter>) -> Self {
        Self { body: body.into_data_stream(), unread: Bytes::new(), stall_timeout, meter }
    }

    pub async fn message(&mut self) -> Result<Message, Error> {
        Ok(Message::decode(self.frame(MESSAGE_BYTES_MAX).await?)?)
    }

    /// `free_bytes` is what the message's earlier frames have left of [`MESSAGE_BYTES_MAX`].
    pub async fn frame(&mut self, free_bytes: usize) -> Result<Bytes, Error> {
        let length = self.number().await?;
        if length > free_bytes as u64 {
            return Err(Error::Invalid("a message is larger than 512 MiB"));
        }
        self.exactly(length as usize).await
    }

    pub async fn number(&mut self) -> Result<u64, Error> {
        Ok(self.exactly(size_of::<u64>()).await?.get_u64())
    }

    pub async fn exactly(&mut self, length: usize) -> Result<Bytes, Error> {
        Some(self.up_to(length).await?).filter(|bytes| bytes.len() == length).ok_or(Error::Ended)
    }

    /// Returns fewer bytes only at the end of the body. They are copied, so that an entry pins no connection buffer.
    pub async fn up_to(&mut self, length: usize) -> Result<Bytes, Error> {
        let mut bytes = BytesMut::with_capacity(length.min(PREALLOCATED_BYTES_MAX));
        while bytes.len() < length {
            if self.unread.is_empty() {
                let Some(chunk) = timeout(self.stall_timeout, self.body.try_next()).await?? else { break };
                self.meter.received(chunk.len() as u64);
                self.unread = chunk;
            }
            bytes.put((&mut self.unread).take(length - bytes.len()));
        }
        Ok(bytes.freeze())
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use quorate_telemetry::traffic::Totals;

    use super::*;

    fn reader(content: &[u8], chunk_bytes: usize) -> Reader {
        let chunks: Vec<_> = content.chunks(chunk_bytes).map(|chunk| Ok::<_, Infallible>(chunk.to_vec())).collect();
        Reader::new(Body::from_stream(futures::stream::iter(chunks)), Duration::MAX, Arc::new(Totals::default()))
    }

    #[tokio::test]
    async fn messages_and_trailing_bytes_survive_any_chunking() {
        let (heartbeat, mut content) = (Message { to: 1, from: 2, ..link_heartbeat() }, BytesMut::new());
        encode(&link_heartbeat(), &mut content);
        assert_eq!(content[..], [0, 0, 0, 0, 0, 0, 0, 2, 8, 8]);
        encode(&heartbeat, &mut content);
        content.put_slice(b"database");
        for chunk_bytes in 1..=content.len() {
            let mut reader = reader(&content, chunk_bytes);
            assert!(is_link_heartbeat(&reader.message().await.unwrap()));
            assert_eq!(reader.message().await.unwrap(), heartbeat);
            assert_eq!(reader.up_to(100).await.unwrap(), "database");
        }
    }

    #[tokio::test]
    async fn oversized_or_truncated_message_is_an_error() {
        assert!(matches!(reader(&[0xff; 8], 8).message().await, Err(Error::Invalid(_))));
        assert!(matches!(reader(&[0, 0, 0, 0, 0, 0, 0, 4, 8, 8], 8).message().await, Err(Error::Ended)));
    }
}
