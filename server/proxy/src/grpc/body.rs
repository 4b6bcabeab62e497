//! The body of a forwarded response. If the upstream connection breaks, the client gets a gRPC status instead of a
//! stream reset.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use tonic::Status;

pub struct UpstreamBody {
    body: Incoming,
    has_failed: bool,
}

impl UpstreamBody {
    pub fn new(body: Incoming) -> Self {
        Self { body, has_failed: false }
    }
}

impl http_body::Body for UpstreamBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.has_failed {
            return Poll::Ready(None);
        }
        Poll::Ready(match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(Err(error)) => {
                self.has_failed = true;
                let mut trailers = HeaderMap::new();
                let status = Status::unavailable(format!("the connection to the member ended: {error}"));
                Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)))
            }
            Some(Ok(frame)) => Some(Ok(frame)),
            None => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.has_failed || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        // Don't forward the upstream size hint: the body is cut short if the connection breaks.
        SizeHint::default()
    }
}
