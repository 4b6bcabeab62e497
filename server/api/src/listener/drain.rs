//! Drains request bodies that the handler didn't read to the end.
//!
//! If such a body is dropped, HTTP/2 resets the stream, and clients such as curl then lose the response that was
//! already sent. HTTP/1.1 closes the connection. The rest of the body is therefore read and discarded, within limits.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::{Request, Version, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;

const MAX_DRAIN_BYTES: usize = 256 << 10;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// An HTTP/1.1 connection survives only if all of the body is drained. After `Expect`, the client may never send it.
pub fn can_drain(request: &Request<impl Body>) -> bool {
    let is_short = request.body().size_hint().upper().is_some_and(|bytes| bytes <= MAX_DRAIN_BYTES as u64);
    request.version() == Version::HTTP_2 || is_short && !request.headers().contains_key(header::EXPECT)
}

/// Body of a request. If it is dropped before its end, the rest is read in the background.
pub struct DrainOnDrop<B: Body<Data = Bytes> + Send + Unpin + 'static>(Option<B>);

impl<B: Body<Data = Bytes> + Send + Unpin> DrainOnDrop<B> {
    pub fn new(body: B) -> Self {
        Self(Some(body))
    }
}

impl<B: Body<Data = Bytes> + Send + Unpin> Body for DrainOnDrop<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let Some(body) = &mut self.0 else { return Poll::Ready(None) };
        let frame = Pin::new(body).poll_frame(cx);
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) {
            self.0 = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

impl<B: Body<Data = Bytes> + Send + Unpin> Drop for DrainOnDrop<B> {
    fn drop(&mut self) {
        let Some(mut body) = self.0.take().filter(|body| !body.is_end_stream()) else { return };
        // Without a runtime, the connection is gone too, so there is nothing to drain.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(tokio::time::timeout(DRAIN_TIMEOUT, async move {
            let mut left = MAX_DRAIN_BYTES;
            while let Some(Ok(frame)) = body.frame().await {
                let bytes = frame.data_ref().map_or(0, Buf::remaining);
                match left.checked_sub(bytes) {
                    Some(rest) => left = rest,
                    None => return,
                }
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use tokio::sync::mpsc;

    use super::*;

    /// Returns how many chunks of 64 KiB are read from a body whose reader drops it after `first` chunks.
    async fn chunks_consumed(first: usize, chunks: usize) -> usize {
        let (sender, receiver) = mpsc::channel(1);
        let stream = tokio_stream::wrappers::ReceiverStream::new(receiver);
        let frames = stream.map(|chunk: Bytes| Ok::<_, std::convert::Infallible>(Frame::data(chunk)));
        let mut body = DrainOnDrop::new(http_body_util::StreamBody::new(frames));
        let reader = async move {
            for _ in 0..first {
                body.frame().await.unwrap().unwrap();
            }
        };
        let writer = async move {
            let mut consumed = 0;
            // The count includes one chunk that the channel buffers, even if it is never read.
            while consumed < chunks && sender.send(Bytes::from(vec![0; 64 << 10])).await.is_ok() {
                consumed += 1;
            }
            consumed
        };
        tokio::join!(reader, writer).1
    }

    #[tokio::test]
    async fn dropped_request_body_is_drained() {
        assert_eq!(chunks_consumed(0, 4).await, 4);
        assert_eq!(chunks_consumed(2, 4).await, 4);
    }

    #[tokio::test]
    async fn draining_stops_at_byte_limit() {
        assert!(chunks_consumed(0, 1000).await < 10);
    }
}
