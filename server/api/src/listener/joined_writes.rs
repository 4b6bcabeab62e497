//! Writes the HTTP/2 frames that are ready at the same time with one system call.
//!
//! h2 writes and flushes each DATA frame of 256 bytes or more by itself. An event for a hundred streams of a connection
//! would take a hundred system calls, and as many TLS records and TCP segments.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use tokio_util::io::poll_write_buf;

use super::socket::Io;
use crate::coop::Pause;

/// Holds four frames of the default size. A client that doesn't read keeps this much memory.
const MAX_BUFFERED_BYTES: usize = 65 << 10;
/// The runtime polls a connection after each of its streams. So a connection that has sent this recently lets the other
/// ready tasks run before it sends again. A single response never waits.
const BURST_GAP: Duration = Duration::from_micros(100);

/// A connection's stream. Once enabled, it buffers writes and ignores flushes, and [`JoinedWrites::drive`] sends them.
/// Clones refer to the same stream.
#[derive(Clone)]
pub(super) struct JoinedWrites(Arc<Mutex<State>>);

struct State {
    stream: Box<dyn Io>,
    is_enabled: bool,
    buffer: BytesMut,
    needs_flush: bool,
    sent_at: Option<Instant>,
    pause: Option<Pause>,
}

impl JoinedWrites {
    pub(super) fn new(stream: Box<dyn Io>) -> Self {
        let (buffer, sent_at, pause) = Default::default();
        Self(Arc::new(Mutex::new(State { stream, is_enabled: false, buffer, needs_flush: false, sent_at, pause })))
    }

    /// Only for HTTP/2, because an HTTP/1.1 upgrade moves the stream to a task that nobody drives.
    pub(super) fn enable(&self) {
        self.0.lock().is_enabled = true;
    }

    /// Runs the connection that writes to this stream, and sends its writes whenever it has nothing more to do.
    pub(super) async fn drive<T>(&self, connection: impl Future<Output = T>) -> io::Result<T> {
        let mut connection = pin!(connection);
        poll_fn(|cx| match connection.as_mut().poll(cx) {
            Poll::Ready(result) => Poll::Ready(Ok(result)),
            Poll::Pending => {
                ready!(self.0.lock().poll_send_after_burst(cx))?;
                Poll::Pending
            }
        })
        .await
    }
}

impl State {
    fn poll_write_buffer(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.buffer.has_remaining() {
            if ready!(poll_write_buf(Pin::new(&mut self.stream), cx, &mut self.buffer))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_send_after_burst(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.needs_flush {
            return Poll::Ready(Ok(()));
        }
        if self.sent_at.take().is_some_and(|at| at.elapsed() < BURST_GAP) {
            self.pause = Some(Pause::start());
        }
        if let Some(pause) = &self.pause {
            ready!(pause.poll(cx));
        }
        self.poll_send(cx)
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffer(cx))?;
        // Idle connections keep no allocation.
        self.buffer = BytesMut::new();
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        (self.needs_flush, self.sent_at, self.pause) = (false, Some(Instant::now()), None);
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for JoinedWrites {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for JoinedWrites {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.0.lock();
        let bytes: usize = bufs.iter().map(|buf| buf.len()).sum();
        state.needs_flush = state.is_enabled;
        if state.buffer.len() + bytes > MAX_BUFFERED_BYTES {
            ready!(state.poll_write_buffer(cx))?;
        }
        if !state.is_enabled || bytes > MAX_BUFFERED_BYTES {
            return Pin::new(&mut state.stream).poll_write_vectored(cx, bufs);
        }
        state.buffer.reserve(bytes);
        bufs.iter().for_each(|buf| state.buffer.extend_from_slice(buf));
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.lock();
        if state.needs_flush { Poll::Ready(Ok(())) } else { Pin::new(&mut state.stream).poll_flush(cx) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.lock();
        ready!(state.poll_send(cx))?;
        Pin::new(&mut state.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn flushed_writes_leave_together_once_the_connection_waits() {
        let (server, mut client) = duplex(100);
        let (joined, mut received) = (JoinedWrites::new(Box::new(server)), [0; 10]);
        joined.enable();
        let mut stream = joined.clone();
        for frame in [b"a", b"b"] {
            stream.write_all(frame).await.unwrap();
            stream.flush().await.unwrap();
        }
        assert!(client.read(&mut received).now_or_never().is_none());
        let bytes = joined.drive(client.read(&mut received)).await.unwrap().unwrap();
        assert_eq!(&received[..bytes], b"ab");
    }

    #[tokio::test(start_paused = true)]
    async fn first_write_of_a_burst_leaves_at_once_and_the_others_together() {
        let (server, mut client) = duplex(100);
        let (joined, mut received) = (JoinedWrites::new(Box::new(server)), [0; 10]);
        joined.enable();
        let mut stream = joined.clone();
        for (frame, expected) in [(b"a", Some(1)), (b"b", None), (b"c", None)] {
            stream.write_all(frame).await.unwrap();
            joined.drive(std::future::pending::<()>()).now_or_never();
            assert_eq!(client.read(&mut received).now_or_never().map(Result::unwrap), expected);
        }
        let bytes = joined.drive(client.read(&mut received)).await.unwrap().unwrap();
        assert_eq!(&received[..bytes], b"bc");
    }

    #[tokio::test]
    async fn slow_client_gets_writes_of_any_size_in_order() {
        let (server, mut client) = duplex(1000);
        let joined = JoinedWrites::new(Box::new(server));
        let frames =
            [10, 40_000, 40_000, 2 * MAX_BUFFERED_BYTES, 1].map(|bytes| Vec::from_iter((0..=250).cycle().take(bytes)));
        let connection = async {
            let mut stream = joined.clone();
            for frame in &frames {
                stream.write_all(frame).await.unwrap();
                assert!(joined.0.lock().buffer.len() <= MAX_BUFFERED_BYTES);
                joined.enable();
            }
            stream.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        tokio::try_join!(joined.drive(connection), client.read_to_end(&mut received)).unwrap();
        assert_eq!(received, frames.concat());
    }
}
