//! Responses that are too large to be encoded into one buffer.
//!
//! A [`mod@read`] or a [`mod@write`] reserves memory, and returns a [`Reply`] whose pairs are buffered or still stored.
//! Its [`sections`] are then encoded one frame at a time, as the client reads from the [`writer`].

mod read;
mod recent_sizes;
mod reply;
mod sections;
mod write;
mod writer;

use std::sync::Arc;

use futures::stream::{self, Stream};
use futures::{StreamExt, TryStreamExt};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use prost::encoding::{WireType, encode_key, encode_varint};
use quorate_machine::threads;
pub use quorate_store::MAX_MESSAGE_BYTES;
pub use read::{Read, read, try_range};
pub use recent_sizes::RecentSizes;
pub use reply::Reply;
pub use sections::{KvResponse, PLACEHOLDER, Section, Sections};
use tonic::body::Body;
use tonic::{Response, Status};
pub use write::{reserve_for_operation, reserve_for_write};
pub use writer::{Frames, MAX_STALL, Recipient, Writer, spawn_for_error};

use crate::status;

/// Smaller responses need no reservation, and are encoded at once.
const LARGE_BYTES: usize = 256 << 10;
/// Size of the header before a gRPC message: one byte for compression, and four for the length.
pub const GRPC_HEADER_BYTES: usize = 5;
/// Responses with more key-value pairs than this are sized and dropped on a blocking thread, because both are slow.
const MANY_PAIRS: usize = 10_000;

/// Marks a request of the JSON gateway, which takes a [`LargeMessage`] from the response's extensions.
#[derive(Clone)]
pub struct InProcess;

/// Response extension with the pairs that the body has placeholders for.
#[derive(Clone)]
pub struct LargeMessage {
    /// The size that the pairs add to the body.
    pub bytes: usize,
    /// Extensions must be `Clone`.
    parts: Arc<Mutex<Option<(Sections, Recipient)>>>,
}

impl LargeMessage {
    pub fn take(self) -> Option<(Sections, Recipient)> {
        self.parts.lock().take()
    }
}

/// Response extension that replaces the body of a response stream.
#[derive(Clone)]
struct EncodedStream(Arc<Mutex<Option<Frames>>>);

/// Returns a response for [`stream_body`] or the JSON gateway.
pub async fn respond<R: KvResponse>(reply: Reply<R>, recipient: Recipient) -> Result<Response<R>, Status> {
    let (message, sections) = split(reply).await?;
    let bytes = sections.bytes().saturating_sub(message.encoded_len());
    let mut response = Response::new(message);
    response.extensions_mut().insert(LargeMessage { bytes, parts: Arc::new(Mutex::new(Some((sections, recipient)))) });
    Ok(response)
}

/// Returns a response for [`stream_body`]. Each reply is freed before the next is read.
pub fn respond_with_stream<R: KvResponse>(
    mut replies: impl Stream<Item = Result<Reply<R>, Status>> + Send + Unpin + 'static,
    recipient: Recipient,
) -> Response<stream::Empty<Result<R, Status>>> {
    let frames = recipient.send(|mut writer| async move {
        while let Some(reply) = replies.try_next().await? {
            write_message(split(reply).await?.1, &mut writer).await?;
        }
        Ok(())
    });
    let mut response = Response::new(stream::empty());
    response.extensions_mut().insert(EncodedStream(Arc::new(Mutex::new(Some(frames)))));
    response
}

async fn split<R: KvResponse>(reply: Reply<R>) -> Result<(R, Sections), Status> {
    let (message, sections) = if reply.message.pairs() <= MANY_PAIRS {
        reply.split()
    } else {
        threads::spawn_blocking(|| reply.split()).await.map_err(|error| Status::internal(error.to_string()))?
    };
    check_size(sections.bytes())?;
    Ok((message, sections))
}

pub fn check_size(bytes: usize) -> Result<(), Status> {
    if bytes > MAX_MESSAGE_BYTES { Err(status::store(quorate_store::Error::MessageTooLarge(bytes))) } else { Ok(()) }
}

/// Replaces tonic's body, if the extensions hold the real one.
pub fn stream_body(mut response: http::Response<Body>) -> http::Response<Body> {
    let extensions = response.extensions_mut();
    let frames = match extensions.remove().and_then(LargeMessage::take) {
        Some((sections, to)) => Some(to.send(|mut writer| async move { write_message(sections, &mut writer).await })),
        None => extensions.remove().and_then(|EncodedStream(frames)| frames.lock().take()),
    };
    if let Some(frames) = frames {
        *response.body_mut() = with_trailers(frames);
    }
    response
}

async fn write_message(sections: Sections, writer: &mut Writer) -> Result<(), Status> {
    writer.write(&[0]).await?;
    writer.write(&(sections.bytes() as u32).to_be_bytes()).await?;
    let mut field_start = Vec::new();
    for section in writer.begin(sections) {
        match section {
            Section::Encoded(fields) => writer.write(&fields).await?,
            Section::Pairs(tag, mut pairs) => {
                while let Some(page) = writer.next_page(&mut pairs).await? {
                    for pair in page {
                        field_start.clear();
                        encode_key(tag, WireType::LengthDelimited, &mut field_start);
                        encode_varint(pair.as_bytes().len() as u64, &mut field_start);
                        writer.write(&field_start).await?;
                        writer.write(pair.as_bytes()).await?;
                    }
                }
            }
        }
    }
    writer.finish().await
}

fn with_trailers(frames: Frames) -> Body {
    Body::new(StreamBody::new(stream::unfold(Some(frames), |frames| async {
        let mut frames = frames?;
        match frames.next().await.unwrap_or_else(|| Err(Status::ok(""))) {
            Ok(data) => Some((Ok(Frame::data(data)), Some(frames))),
            Err(status) => {
                let mut trailers = HeaderMap::new();
                Some((status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)), None))
            }
        }
    })))
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use http_body_util::BodyExt;
    use quorate_proto::EncodedKeyValue;
    use quorate_proto::mvccpb::KeyValue;
    use quorate_proto::served::etcdserverpb as pb;
    use quorate_proto::served::etcdserverpb::response_op::Response as Op;

    use super::*;

    fn pairs(count: usize, value_bytes: usize) -> Vec<EncodedKeyValue> {
        let pair = |at: usize| KeyValue {
            key: Bytes::from(format!("key {at}")),
            value: Bytes::from(vec![7; value_bytes]),
            ..KeyValue::default()
        };
        (0..count).map(|at| EncodedKeyValue::from(&pair(at))).collect()
    }

    fn header() -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision: 9, ..Default::default() })
    }

    fn range(kvs: Vec<EncodedKeyValue>) -> pb::RangeResponse {
        pb::RangeResponse { header: header(), kvs, more: true, count: 1 << 40 }
    }

    async fn check<R: KvResponse + PartialEq + std::fmt::Debug>(original: R) {
        let mut response = http::Response::new(Body::empty());
        (_, _, *response.extensions_mut()) =
            respond(Reply::from(original.clone()), Recipient::for_test()).await.unwrap().into_parts();
        let mut frames = stream_body(response).into_body();
        let (mut count, mut message, mut trailers) = (0, BytesMut::new(), HeaderMap::new());
        while let Some(frame) = frames.frame().await {
            match frame.unwrap().into_data() {
                Ok(data) => {
                    count += 1;
                    message.extend_from_slice(&data);
                }
                Err(frame) => trailers = frame.into_trailers().unwrap(),
            }
        }
        assert!(count > 1);
        assert_eq!(message[..5], [[0].as_slice(), &((message.len() - 5) as u32).to_be_bytes()].concat());
        assert_eq!(R::decode(message.freeze().slice(5..)).unwrap(), original);
        assert_eq!(trailers["grpc-status"], "0");
    }

    #[test]
    fn small_response_is_passed_through() {
        let replies = [(10, 100), (1, LARGE_BYTES), (MANY_PAIRS + 1, 0)]
            .map(|(count, bytes)| Reply::from(range(pairs(count, bytes))));
        assert_eq!(replies.map(|reply| reply.is_large()), [false, true, true]);
    }

    #[tokio::test]
    async fn large_response_round_trips_for_any_value_size() {
        for (count, value_bytes) in [(5_000, 100), (3, 200 << 10), (20_000, 8)] {
            check(range(pairs(count, value_bytes))).await;
            let prev_kvs = pairs(count, value_bytes);
            check(pb::DeleteRangeResponse { header: header(), deleted: 7, prev_kvs }).await;
        }
    }

    #[tokio::test]
    async fn large_nested_txn_response_round_trips() {
        let operation = |response| pb::ResponseOp { response: Some(response) };
        let put = |prev_kv| Op::ResponsePut(pb::PutResponse { header: header(), prev_kv });
        let inner = vec![
            operation(put(None)),
            operation(Op::ResponseRange(range(pairs(5_000, 100)))),
            operation(Op::ResponseRange(pb::RangeResponse::default())),
            pb::ResponseOp::default(),
            operation(put(pairs(1, 300_000).pop())),
        ];
        let inner = pb::TxnResponse { header: header(), succeeded: true, responses: inner };
        let deleted = pb::DeleteRangeResponse { header: None, deleted: 1, prev_kvs: pairs(1, 1_000) };
        let responses = vec![
            operation(Op::ResponseTxn(pb::TxnResponse::default())),
            operation(Op::ResponseTxn(inner)),
            operation(Op::ResponseDeleteRange(deleted)),
        ];
        check(pb::TxnResponse { header: header(), succeeded: false, responses }).await;
    }
}
