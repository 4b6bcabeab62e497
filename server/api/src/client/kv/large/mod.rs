//! Incremental encoding of responses that are too large to be encoded into one buffer.
//!
//! While such a buffer grows, it needs up to twice the size of the response, in addition to the rows. Filling it would
//! also block a thread that serves other clients. A large response is therefore encoded one frame at a time as the
//! client reads it, and the rows are freed after they have been sent.

mod reader;
mod sections;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes, BytesMut};
use http::HeaderMap;
use http_body::{Body, Frame};
use quorate_activity::rate::RangePermit;
use quorate_machine::threads;
pub use reader::Reader;
pub use sections::KvResponse;
use sections::Sections;
use tonic::{Response, Status};

use crate::coop;

/// Responses with more key-value data than this are encoded frame by frame.
const LARGE_BYTES: usize = 256 << 10;
/// Size of a frame, unless a single pair is larger. Other tasks run between two frames.
const FRAME_BYTES: usize = 64 << 10;
/// Size of the header before a gRPC message: one byte for compression, and four for the length.
pub const GRPC_HEADER_BYTES: usize = 5;
/// Largest message that Go's clients accept by default. etcd's servers don't send larger ones, either.
pub const MAX_MESSAGE_BYTES: usize = i32::MAX as usize;
/// Responses with more key-value pairs than this are sized and dropped on a blocking thread, because both are slow.
const MANY_PAIRS: usize = 10_000;

/// Wraps a message in a tonic response. A large message is moved into the extensions for [`stream_body`], leaving an
/// empty placeholder. Its body holds `permit` until it has been sent.
pub async fn respond<R: KvResponse>(response: R, permit: Option<Arc<RangePermit>>) -> Result<Response<R>, Status> {
    let mut response = if response.pairs() <= MANY_PAIRS {
        prepare(response)?
    } else {
        threads::spawn_blocking(|| prepare(response)).await.map_err(|error| Status::internal(error.to_string()))??
    };
    if let Some(permit) = permit {
        response.extensions_mut().insert(permit);
    }
    Ok(response)
}

fn prepare<R: KvResponse>(response: R) -> Result<Response<R>, Status> {
    if response.pair_bytes() <= LARGE_BYTES {
        return Ok(Response::new(response));
    }
    let sections = response.into_sections();
    check_size(sections.bytes())?;
    let mut response = Response::new(R::default());
    response.extensions_mut().insert(LargeMessage(sections));
    Ok(response)
}

pub fn check_size(bytes: usize) -> Result<(), Status> {
    if bytes > MAX_MESSAGE_BYTES {
        return Err(Status::resource_exhausted(format!(
            "grpc: trying to send message larger than max ({bytes} vs. {MAX_MESSAGE_BYTES})"
        )));
    }
    Ok(())
}

/// If the extensions hold a large message, replaces the body with one that encodes it incrementally.
pub fn stream_body(response: http::Response<tonic::body::Body>) -> http::Response<tonic::body::Body> {
    let (mut head, body) = response.into_parts();
    let body = match head.extensions.remove::<LargeMessage>() {
        Some(LargeMessage(sections)) => tonic::body::Body::new(Frames::new(sections, head.extensions.remove())),
        None => body,
    };
    http::Response::from_parts(head, body)
}

/// Marks a request as coming from this process. Such a caller reads a large response directly from the response's
/// extensions, so no HTTP body has to be encoded.
#[derive(Clone)]
pub struct InProcess;

/// Response extension that holds a large message. tonic requires extensions to be `Clone`, but the server never clones
/// it.
#[derive(Clone)]
pub struct LargeMessage(Sections);

impl LargeMessage {
    pub fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub fn into_reader(self) -> Reader {
        Reader::new(self.0)
    }
}

struct Frames {
    /// Bytes at the start of the next frame.
    next: BytesMut,
    sections: Sections,
    /// Whether to yield to other tasks before the next frame.
    should_yield: bool,
    ended: bool,
    _permit: Option<Arc<RangePermit>>,
}

impl Frames {
    fn new(sections: Sections, permit: Option<Arc<RangePermit>>) -> Self {
        let mut next = BytesMut::with_capacity(GRPC_HEADER_BYTES + FRAME_BYTES);
        next.put_u8(0);
        next.put_u32(sections.bytes() as u32);
        Self { next, sections, should_yield: false, ended: false, _permit: permit }
    }
}

impl Body for Frames {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        if std::mem::take(&mut self.should_yield) {
            return coop::poll_yield(cx);
        }
        self.should_yield = true;
        let mut frame = std::mem::take(&mut self.next);
        self.sections.encode(&mut frame, FRAME_BYTES);
        if !frame.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(frame.freeze()))));
        }
        if self.ended {
            return Poll::Ready(None);
        }
        self.ended = true;
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(Status::ok("").add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }
}

/// Frees the remaining pairs if the client disconnects before it has read everything.
impl Drop for Frames {
    fn drop(&mut self) {
        if self.sections.pairs() > MANY_PAIRS {
            let rest = std::mem::take(&mut self.sections);
            threads::clean_up(|| drop(rest));
        }
    }
}

#[cfg(test)]
mod tests {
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
        let large = respond(original.clone(), None).await.unwrap().extensions_mut().remove::<LargeMessage>().unwrap();
        assert_eq!(R::decode(large.clone().into_reader()).unwrap(), original);
        let mut frames = Frames::new(large.0, None);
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

    #[tokio::test]
    async fn small_response_is_passed_through() {
        let small = range(pairs(10, 100));
        assert_eq!(respond(small.clone(), None).await.unwrap().into_inner(), small);
    }
}
