//! Per-RPC metrics and trace span.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body::{Frame, SizeHint};
use quorate_telemetry::metrics::Rpc;
use quorate_telemetry::traces::RpcSpan;
use tonic::body::Body;
use tonic::{Code, Status};

/// Tracks an in-flight RPC. Unknown methods have no metrics.
pub struct RpcTracker {
    rpc: Option<Arc<Rpc>>,
    started: Instant,

    /// `None` if the call isn't traced.
    span: Option<RpcSpan>,
}

impl RpcTracker {
    pub fn start(rpc: Option<&Arc<Rpc>>, span: Option<RpcSpan>) -> Self {
        if let Some(rpc) = rpc {
            rpc.started.inc();
            rpc.msg_received.inc();
        }
        Self { rpc: rpc.cloned(), started: Instant::now(), span }
    }

    /// Records that the call has ended with this code.
    pub fn finish(&self, code: Code) {
        if let Some(rpc) = &self.rpc {
            if code == Code::Ok {
                rpc.msg_sent.inc();
            }
            rpc.handled(code as i32, self.started.elapsed());
        }
        if let Some(span) = &self.span {
            span.end(code);
        }
    }

    /// Handles the response headers. A unary RPC is recorded as finished now, a streaming RPC when its body ends.
    pub fn on_response(self, response: Response<Body>) -> Response<Body> {
        // A failed call has its status in the headers. A stream that has started has its status in the trailers.
        let failed = status(response.headers());
        if failed.is_none() && self.rpc.as_ref().is_some_and(|rpc| rpc.streams) {
            return response.map(|body| Body::new(TrackedBody { body, call: Some(self) }));
        }
        self.finish(failed.unwrap_or(Code::Ok));
        response
    }
}

fn status(headers: &HeaderMap) -> Option<Code> {
    Status::from_header_map(headers).map(|status| status.code())
}

/// Response body of a streaming RPC. Records the status in the trailers, or `Cancelled` if the client disconnects
/// first.
struct TrackedBody {
    body: Body,
    call: Option<RpcTracker>,
}

impl http_body::Body for TrackedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let Some(trailers) = frame.trailers_ref()
            && let Some(call) = self.call.take()
        {
            call.finish(status(trailers).unwrap_or(Code::Ok));
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        if let Some(call) = self.call.take() {
            call.finish(Code::Cancelled);
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use quorate_telemetry::metrics::Metrics;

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
        let metrics = Metrics::new(false);
        let open = http_body_util::StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, Status>>());
        let tracker = RpcTracker::start(metrics.rpcs.get(WATCH), None);
        let response = tracker.on_response(Response::new(Body::new(open)));
        assert!(!handled(&metrics, "OK") && !handled(&metrics, "Canceled"));
        drop(response);
        assert!(handled(&metrics, "Canceled"));
    }

    #[tokio::test]
    async fn stream_metrics_use_status_from_trailers() {
        let metrics = Metrics::new(false);
        let mut trailers = HeaderMap::new();
        Status::unavailable("gone").add_header(&mut trailers).unwrap();
        let body = http_body_util::Empty::<Bytes>::new().with_trailers(std::future::ready(Some(Ok(trailers))));
        let response = Response::new(Body::new(body));
        let tracked = RpcTracker::start(metrics.rpcs.get(WATCH), None).on_response(response);
        tracked.into_body().collect().await.unwrap();
        assert!(handled(&metrics, "Unavailable") && !handled(&metrics, "Canceled"));
    }
}
