//! The HTTP body of a watch stream, which encodes responses as the client reads them.
//!
//! tonic would copy each response into a buffer, and keep that buffer until the stream ends. One large event would
//! then take its size in memory for every stream.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{mem, vec};

use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, stream};
use http::HeaderMap;
use http_body::Frame;
use parking_lot::Mutex;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::mvccpb::Event;
use tonic::body::Body;
use tonic::{Response, Status};

use super::service::ResponseStream;
use super::stall::{self, HasReservation};
use crate::client::Member;
use crate::client::kv::large::{GRPC_HEADER_BYTES, check_size};
use crate::coop;

/// Size at which a frame is sent. A larger key-value pair is a frame of its own, and isn't copied.
const FRAME_BYTES: usize = 32 << 10;
/// The tag and the length of an event within a frame.
const MAX_FIELD_HEADER_BYTES: usize = 4;
const EVENTS_TAG: u32 = 11;
const KV_TAG: u32 = 2;
const PREV_KV_TAG: u32 = 3;

/// Response extension with the stream's messages.
#[derive(Clone)]
struct Unencoded(Arc<Mutex<Option<ResponseStream>>>, HasReservation);

/// Returns a response whose messages tonic encodes, unless [`stream_body`] takes them first.
pub(super) fn respond(has_reservation: HasReservation, responses: ResponseStream) -> Response<ResponseStream> {
    let unencoded = Unencoded(Arc::new(Mutex::new(Some(responses))), has_reservation);
    let lazy = stream::iter([unencoded.clone()]).flat_map(|unencoded| stream::iter(unencoded.0.lock().take()));
    let mut response = Response::new(lazy.flatten().boxed());
    response.extensions_mut().insert(unencoded);
    response
}

/// Replaces tonic's body, if the response opens a watch stream.
pub fn stream_body(mut response: http::Response<Body>, member: &Member) -> http::Response<Body> {
    if let Some(Unencoded(responses, has_reservation)) = response.extensions_mut().remove() {
        let body = Body::new(Frames { responses: responses.lock().take(), ..Frames::default() });
        *response.body_mut() =
            stall::end_if_unread(body, has_reservation, member.store().watch().stalls(), member.memory().clone());
    }
    response
}

#[derive(Default)]
struct Frames {
    /// `None` once the trailers are queued.
    responses: Option<ResponseStream>,
    /// The rest of the current response.
    events: vec::IntoIter<Event>,
    /// Whether that response fills a frame.
    is_large: bool,
    buffer: BytesMut,
    ready: VecDeque<Frame<Bytes>>,
    /// Bytes sent since other tasks last ran.
    sent_bytes: usize,
}

impl Frames {
    /// Encodes a response up to its events, which are its last field.
    fn start(&mut self, mut response: pb::WatchResponse) -> Result<(), Status> {
        let bytes = response.encoded_len();
        check_size(bytes)?;
        self.events = mem::take(&mut response.events).into_iter();
        self.is_large = bytes >= FRAME_BYTES;
        self.buffer.reserve(GRPC_HEADER_BYTES + bytes.min(FRAME_BYTES));
        self.buffer.put_u8(0);
        self.buffer.put_u32(bytes as u32);
        response.encode_raw(&mut self.buffer);
        Ok(())
    }

    fn encode(&mut self, mut event: Event) {
        let bytes = event.encoded_len();
        let spare_bytes = self.buffer.capacity() - self.buffer.len();
        // A buffer that grows would copy its events again.
        if self.is_large && (spare_bytes..FRAME_BYTES).contains(&(bytes + MAX_FIELD_HEADER_BYTES)) {
            self.flush();
            self.buffer.reserve(FRAME_BYTES);
        }
        self.start_field(EVENTS_TAG, bytes);
        let pairs = [(KV_TAG, event.kv.take()), (PREV_KV_TAG, event.prev_kv.take())];
        event.encode_raw(&mut self.buffer);
        for (tag, pair) in pairs.into_iter().filter_map(|(tag, pair)| Some((tag, pair?.into_bytes()))) {
            self.start_field(tag, pair.len());
            if pair.len() < FRAME_BYTES {
                self.buffer.extend_from_slice(&pair);
            } else {
                self.flush();
                // The connection takes a frame of any size, but the next one only when the client has room for both.
                // So the last byte keeps the response's reservation while the client doesn't read.
                let last = pair.len() - 1;
                self.ready.push_back(Frame::data(pair.slice(..last)));
                self.buffer.put_u8(pair[last]);
            }
        }
    }

    fn start_field(&mut self, tag: u32, bytes: usize) {
        encode_key(tag, WireType::LengthDelimited, &mut self.buffer);
        encode_varint(bytes as u64, &mut self.buffer);
    }

    fn flush(&mut self) {
        if !self.buffer.is_empty() {
            self.ready.push_back(Frame::data(self.buffer.split().freeze()));
        }
    }

    fn end(&mut self, status: &Status) -> Result<(), Status> {
        self.responses = None;
        self.flush();
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        self.ready.push_back(Frame::trailers(trailers));
        Ok(())
    }
}

impl http_body::Body for Frames {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.sent_bytes >= coop::YIELD_BYTES {
            self.sent_bytes = 0;
            return coop::poll_yield(cx);
        }
        loop {
            if let Some(frame) = self.ready.pop_front() {
                self.sent_bytes += frame.data_ref().map_or(0, Bytes::len);
                return Poll::Ready(Some(Ok(frame)));
            }
            if self.buffer.len() >= FRAME_BYTES {
                self.flush();
            } else if let Some(event) = self.events.next() {
                self.encode(event);
            } else if mem::take(&mut self.is_large) {
                // Polling the session frees this response's reservation, so send all of it first.
                self.flush();
                (self.events, self.buffer) = Default::default();
            } else {
                let Some(responses) = &mut self.responses else { return Poll::Ready(None) };
                match responses.poll_next_unpin(cx) {
                    Poll::Pending if self.buffer.is_empty() => return Poll::Pending,
                    Poll::Pending => self.flush(),
                    Poll::Ready(None) => self.end(&Status::ok(""))?,
                    Poll::Ready(Some(response)) => {
                        response.and_then(|response| self.start(response)).or_else(|status| self.end(&status))?;
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn frames_equal_prost_encoding_and_share_large_values() {
        let value = Bytes::from(vec![7; 3 * FRAME_BYTES]);
        let event = |at: usize| Event {
            r#type: at as i32 % 2,
            kv: Some(value.slice(..at * at).into()),
            prev_kv: (at % 3 == 1).then(|| value.slice(..at * 200).into()),
        };
        let response = |events| pb::WatchResponse {
            watch_id: 5,
            fragment: true,
            events: (0..events).map(event).collect(),
            ..Default::default()
        };
        let responses = [0, 2, 300, 1].map(response);
        let mut expected = Vec::new();
        for response in &responses {
            expected.put_u8(0);
            expected.put_u32(response.encoded_len() as u32);
            response.encode_raw(&mut expected);
        }

        let responses = responses.into_iter().map(Ok).chain([Err(Status::unavailable("stopped"))]);
        let mut body = Frames { responses: Some(stream::iter(responses).boxed()), ..Frames::default() };
        let (mut encoded, mut is_shared) = (Vec::new(), false);
        while encoded.len() < expected.len() {
            let data = body.frame().await.unwrap().unwrap().into_data().unwrap();
            assert!(data.len() < 4 * FRAME_BYTES);
            is_shared |= data.as_ptr() == value.as_ptr();
            encoded.extend_from_slice(&data);
        }
        assert!(encoded == expected && is_shared);
        let trailers = body.frame().await.unwrap().unwrap().into_trailers().unwrap();
        assert_eq!(Status::from_header_map(&trailers).unwrap().message(), "stopped");
        assert!(body.frame().await.is_none());
    }

    #[tokio::test]
    async fn response_ends_with_small_frame() {
        let event = Event { kv: Some(Bytes::from(vec![7; 3 * FRAME_BYTES]).into()), ..Default::default() };
        let response = pb::WatchResponse { events: vec![event], ..Default::default() };
        let body = Frames { responses: Some(stream::iter([Ok(response)]).boxed()), ..Frames::default() };
        let sizes: Vec<_> = body.into_data_stream().map(|data| data.unwrap().len()).collect().await;
        assert_eq!(sizes[1..], [3 * FRAME_BYTES - 1, 1]);
    }
}
