//! Per-RPC metrics and trace span.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Frame, SizeHint};
use quorate_telemetry::metrics::{Counter, Metrics, Rpc};
use quorate_telemetry::traces::RpcSpan;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::BoxError;

use super::{GRPC_HEADER_BYTES, LargeMessage};

/// The body of a request from the network or from this process.
pub trait RequestBody: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Unpin + Send + 'static {}

impl<B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Unpin + Send + 'static> RequestBody for B {}

/// Tracks an in-flight RPC, and records its end when dropped.
pub struct RpcTracker {
    metrics: Arc<Metrics>,
    /// `None` if the method is unknown.
    rpc: Option<Arc<Rpc>>,
    started: Instant,
    /// `None` if the call isn't traced.
    span: Option<RpcSpan>,
    /// Stays `Cancelled` if the client gives up first.
    code: Code,
}

impl RpcTracker {
    pub fn start(metrics: &Arc<Metrics>, rpc: Option<&Arc<Rpc>>, span: Option<RpcSpan>) -> Self {
        if let Some(rpc) = rpc {
            rpc.started.inc();
        }
        Self { metrics: metrics.clone(), rpc: rpc.cloned(), started: Instant::now(), span, code: Code::Cancelled }
    }

    /// Records that the call has ended with this code.
    pub fn finish(mut self, code: Code) {
        self.code = code;
    }

    /// Counts the request's messages as they are read.
    pub fn on_request(&self, request: Request<impl RequestBody>) -> Request<Body> {
        let bytes = &self.metrics.network.client_grpc_received_bytes;
        let counter = MessageCounter::new(bytes, self.stream().map(|rpc| &rpc.msg_received));
        request.map(|body| Body::new(TrackedBody { body, counter, call: None }))
    }

    /// Handles the response headers. A unary RPC is recorded as finished now, a streaming RPC when its body ends.
    pub fn on_response(self, response: Response<Body>) -> Response<Body> {
        let bytes = &self.metrics.network.client_grpc_sent_bytes;
        // The JSON gateway reads a large message from the extension, and not from the body.
        if let Some(message) = response.extensions().get::<LargeMessage>() {
            bytes.inc_by(message.bytes as u64);
        }
        let counter = MessageCounter::new(bytes, self.stream().map(|rpc| &rpc.msg_sent));
        // A failed call has its status in the headers. A stream that has started has its status in the trailers.
        let call = match Status::from_header_map(response.headers()) {
            None if self.stream().is_some() => Some(self),
            failed => {
                self.finish(failed.map_or(Code::Ok, |status| status.code()));
                None
            }
        };
        response.map(|body| Body::new(TrackedBody { body, counter, call }))
    }

    fn stream(&self) -> Option<&Rpc> {
        self.rpc.as_deref().filter(|rpc| rpc.streams)
    }

    fn finish_stream(self, status: &Status) {
        if let Some((direction, api)) = self.stream().and_then(|rpc| stream_failure(rpc, status)) {
            let labels = [("API", api.to_owned()), ("Type", direction.to_owned())];
            self.metrics.network.server_stream_failures.get_or_create(&labels).inc();
        }
        self.finish(status.code());
    }
}

impl Drop for RpcTracker {
    fn drop(&mut self) {
        if let Some(rpc) = &self.rpc {
            // As in etcd, a unary RPC counts as one message in each direction, even if it fails.
            if !rpc.streams {
                rpc.msg_received.inc();
                rpc.msg_sent.inc();
            }
            rpc.handled(self.code as i32, self.started.elapsed());
        }
        if let Some(span) = &self.span {
            span.end(self.code);
        }
    }
}

/// Returns the direction and the API, if a stream has ended because a message was malformed or too large.
fn stream_failure(rpc: &Rpc, status: &Status) -> Option<(&'static str, &'static str)> {
    let api = match rpc.path.as_str() {
        "/etcdserverpb.Watch/Watch" => "watch",
        "/etcdserverpb.Lease/LeaseKeepAlive" => "lease-keepalive",
        _ => return None,
    };
    match status.message() {
        text if text.starts_with("grpc: trying to send") => Some(("send", api)),
        text if text.starts_with("grpc: received") || status.code() == Code::Internal => Some(("receive", api)),
        _ => None,
    }
}

/// Counts the gRPC messages in one body, and their bytes without the headers, as etcd does.
struct MessageCounter {
    bytes: Counter,
    /// `None` for a unary RPC.
    messages: Option<Counter>,
    /// How much of the current message's header has passed.
    header_bytes: usize,
    /// The rest of the current message, once its header is complete.
    remaining_bytes: u32,
}

impl MessageCounter {
    fn new(bytes: &Counter, messages: Option<&Counter>) -> Self {
        Self { bytes: bytes.clone(), messages: messages.cloned(), header_bytes: 0, remaining_bytes: 0 }
    }

    fn count(&mut self, mut data: &[u8]) {
        let (mut bytes, mut messages) = (0, 0);
        while let [first, rest @ ..] = data {
            if self.header_bytes < GRPC_HEADER_BYTES {
                // The four bytes of the length shift the compression flag out.
                self.remaining_bytes = self.remaining_bytes << 8 | u32::from(*first);
                self.header_bytes += 1;
                data = rest;
            } else {
                let length = data.len().min(self.remaining_bytes as usize);
                self.remaining_bytes -= length as u32;
                bytes += length as u64;
                data = &data[length..];
            }
            if self.header_bytes == GRPC_HEADER_BYTES && self.remaining_bytes == 0 {
                self.header_bytes = 0;
                messages += 1;
            }
        }
        self.bytes.inc_by(bytes);
        if let Some(counter) = &self.messages {
            counter.inc_by(messages);
        }
    }
}

/// A request or response body that counts its messages.
struct TrackedBody<B> {
    body: B,
    counter: MessageCounter,
    /// The streaming RPC that ends with this body's trailers.
    call: Option<RpcTracker>,
}

impl<B: http_body::Body<Data = Bytes> + Unpin> http_body::Body for TrackedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            if let Some(data) = frame.data_ref() {
                self.counter.count(data);
            } else if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map)
                && let Some(call) = self.call.take()
            {
                call.finish_stream(&status);
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;
    use http_body_util::BodyExt;

    use super::*;

    const WATCH: &str = "/etcdserverpb.Watch/Watch";

    fn handled(metrics: &Metrics, code: &str) -> bool {
        let line = format!(
            "grpc_server_handled_total{{grpc_code=\"{code}\",grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",\
             grpc_type=\"bidi_stream\"}} 1"
        );
        metrics.render().contains(&line)
    }

    #[test]
    fn stream_counts_as_cancelled_when_client_disconnects() {
        let metrics = Arc::new(Metrics::new(false));
        let open = http_body_util::StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, Status>>());
        let tracker = RpcTracker::start(&metrics, metrics.rpcs.get(WATCH), None);
        let response = tracker.on_response(Response::new(Body::new(open)));
        assert!(!handled(&metrics, "OK") && !handled(&metrics, "Canceled"));
        drop(response);
        assert!(handled(&metrics, "Canceled"));
    }

    #[tokio::test]
    async fn stream_metrics_use_status_from_trailers() {
        let metrics = Arc::new(Metrics::new(false));
        let mut trailers = HeaderMap::new();
        Status::unavailable("gone").add_header(&mut trailers).unwrap();
        let body = http_body_util::Empty::<Bytes>::new().with_trailers(std::future::ready(Some(Ok(trailers))));
        let response = Response::new(Body::new(body));
        let tracked = RpcTracker::start(&metrics, metrics.rpcs.get(WATCH), None).on_response(response);
        tracked.into_body().collect().await.unwrap();
        assert!(handled(&metrics, "Unavailable") && !handled(&metrics, "Canceled"));
    }

    #[test]
    fn rpc_counts_as_cancelled_when_client_gives_up_before_response() {
        let metrics = Arc::new(Metrics::new(false));
        drop(RpcTracker::start(&metrics, metrics.rpcs.get(WATCH), None));
        assert!(handled(&metrics, "Canceled"));
    }

    #[test]
    fn only_bad_message_counts_as_stream_failure() {
        let metrics = Arc::new(Metrics::new(false));
        for status in [Status::ok(""), crate::status::no_leader(), Status::internal("unexpected EOF")] {
            RpcTracker::start(&metrics, metrics.rpcs.get(WATCH), None).finish_stream(&status);
        }
        assert!(metrics.render().contains(r#"stream_failures_total{API="watch",Type="receive"} 1"#));
    }

    #[test]
    fn messages_are_counted_across_frames() {
        let body = [&[1, 0, 0, 1, 2][..], &[7; 258], &[0, 0, 0, 0, 1, 7], &[0; 5]].concat();
        for frame_bytes in 1..=body.len() {
            let (bytes, messages) = (Counter::default(), Counter::default());
            let mut counter = MessageCounter::new(&bytes, Some(&messages));
            body.chunks(frame_bytes).for_each(|frame| counter.count(frame));
            assert_eq!((bytes.get(), messages.get()), (259, 3));
        }
    }
}
