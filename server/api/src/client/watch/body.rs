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
use futures::{Stream, StreamExt, stream};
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
/// The connection sends about one frame for each turn of the runtime, and many writers make the turns long. So a stream
/// that has reserved memory for its backlog uses frames up to this size.
const MAX_FRAME_BYTES: usize = 1 << 20;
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
        let frames = Frames {
            responses: responses.lock().take(),
            has_reservation: has_reservation.clone(),
            ..Frames::default()
        };
        let body = Body::new(frames);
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
    /// The encoded size of that rest.
    left_bytes: usize,
    /// Whether that response fills a frame, or follows a large one.
    is_large: bool,
    has_reservation: HasReservation,
    /// How much larger than [`FRAME_BYTES`] the current frame may get.
    extra_bytes: usize,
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
        let ends_large_frames = self.extra_bytes > 0 && !self.has_more();
        if ends_large_frames {
            self.flush();
        }
        self.events = mem::take(&mut response.events).into_iter();
        self.is_large = bytes >= FRAME_BYTES || ends_large_frames;
        self.left_bytes = bytes;
        self.choose_frame_size();
        if self.buffer.is_empty() {
            let expected_bytes = if self.has_more() { usize::MAX } else { bytes };
            self.buffer.reserve(GRPC_HEADER_BYTES + expected_bytes.min(self.frame_bytes()));
        }
        self.buffer.put_u8(0);
        self.buffer.put_u32(bytes as u32);
        response.encode_raw(&mut self.buffer);
        Ok(())
    }

    /// Returns whether the reservation covers further responses, which are ready.
    fn has_more(&self) -> bool {
        self.has_reservation.get() && self.responses.as_ref().is_some_and(|responses| responses.size_hint().0 > 0)
    }

    /// A step ends with a small frame, because the connection may still have that when the reservation ends.
    fn choose_frame_size(&mut self) {
        let left_bytes = if self.has_more() { usize::MAX } else { self.left_bytes };
        let max_extra_bytes = if self.has_reservation.get() { MAX_FRAME_BYTES - FRAME_BYTES } else { 0 };
        self.extra_bytes = left_bytes.saturating_sub(2 * FRAME_BYTES).min(max_extra_bytes);
    }

    fn frame_bytes(&self) -> usize {
        FRAME_BYTES + self.extra_bytes
    }

    fn encode(&mut self, mut event: Event) {
        let bytes = event.encoded_len();
        let pairs = [(KV_TAG, event.kv.take()), (PREV_KV_TAG, event.prev_kv.take())];
        let is_copied = pairs.iter().flat_map(|(_, pair)| pair).all(|pair| pair.as_bytes().len() < FRAME_BYTES);
        let field_bytes = bytes + MAX_FIELD_HEADER_BYTES;
        // A buffer that grows would copy its events again.
        if (self.is_large || self.extra_bytes > 0)
            && is_copied
            && self.buffer.capacity() - self.buffer.len() < field_bytes
        {
            self.flush();
            self.buffer.reserve(self.frame_bytes().max(field_bytes));
        }
        self.left_bytes = self.left_bytes.saturating_sub(field_bytes);
        self.start_field(EVENTS_TAG, bytes);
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
            // Later frames must not keep a large allocation.
            let frame = if self.extra_bytes > 0 { mem::take(&mut self.buffer) } else { self.buffer.split() };
            self.ready.push_back(Frame::data(frame.freeze()));
        }
        self.choose_frame_size();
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
            if self.buffer.len() >= self.frame_bytes() {
                self.flush();
            } else if let Some(event) = self.events.next() {
                self.encode(event);
            } else if mem::take(&mut self.is_large) && !self.has_more() {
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
    async fn only_a_stream_with_a_reservation_has_large_frames() {
        for (is_reserved, largest) in [(false, 0..2 * FRAME_BYTES), (true, MAX_FRAME_BYTES / 2..2 * MAX_FRAME_BYTES)] {
            let pair = || Some(Bytes::from(vec![7; 20_000]).into());
            let events = vec![Event { kv: pair(), prev_kv: pair(), ..Default::default() }; 6];
            let responses = stream::iter(vec![pb::WatchResponse { events, ..Default::default() }; 16]).map(Ok).boxed();
            let body = Frames { responses: Some(responses), ..Frames::default() };
            body.has_reservation.set(is_reserved);
            let sizes: Vec<_> = body.into_data_stream().map(|data| data.unwrap().len()).collect().await;
            assert!(largest.contains(sizes.iter().max().unwrap()), "{sizes:?}");
            assert!(sizes[sizes.len() - 1] < 2 * FRAME_BYTES, "{sizes:?}");
        }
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
