//! Timeout for a connection's first request. Without it, a client that connects and sends nothing would hold a
//! connection slot forever.
//!
//! After the first request, a connection may stay idle indefinitely, as with etcd.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// Stream whose reads time out unless the client sends an empty line in time. Both HTTP/1.1 request headers and the
/// HTTP/2 preface end with one.
pub(crate) struct FirstRequestTimeout<S> {
    stream: S,
    /// `None` once the empty line has arrived.
    timer: Option<Pin<Box<Sleep>>>,
    /// Whether the client has sent nothing since the last end of a line.
    is_at_line_start: bool,
}

impl<S> FirstRequestTimeout<S> {
    pub(crate) fn new(stream: S, timeout: Duration) -> Self {
        Self { stream, timer: Some(Box::pin(tokio::time::sleep(timeout))), is_at_line_start: false }
    }

    /// Returns true if these bytes complete an empty line.
    fn complete_empty_line(&mut self, bytes: &[u8]) -> bool {
        bytes.iter().any(|byte| match byte {
            b'\n' => std::mem::replace(&mut self.is_at_line_start, true),
            b'\r' => false,
            _ => {
                self.is_at_line_start = false;
                false
            }
        })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FirstRequestTimeout<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        let Some(timer) = &mut self.timer else { return read };
        if read.is_pending() {
            return timer.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()));
        }
        if self.complete_empty_line(&buf.filled()[before..]) {
            self.timer = None;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FirstRequestTimeout<S> {
    quorate_tls::forward_writes!(stream);

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(50);

    /// Returns true if the connection times out after the client sends `sent` and goes idle.
    async fn times_out(sent: &str) -> bool {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let mut server = FirstRequestTimeout::new(server, TIMEOUT);
        client.write_all(sent.as_bytes()).await.unwrap();
        let mut received = vec![0; sent.len()];
        server.read_exact(&mut received).await.unwrap();
        assert_eq!(received, sent.as_bytes());
        match tokio::time::timeout(3 * TIMEOUT, server.read_u8()).await {
            Ok(read) => read.unwrap_err().kind() == io::ErrorKind::TimedOut,
            Err(_) => false,
        }
    }

    #[tokio::test]
    async fn connection_times_out_without_complete_request() {
        for sent in ["", "GET", "GET / HTTP/1.1\r\n", "GET / HTTP/1.1\r\nHost: a\r\n"] {
            assert!(times_out(sent).await, "{sent:?}");
        }
    }

    #[tokio::test]
    async fn connection_may_idle_after_first_request() {
        for sent in ["GET / HTTP/1.1\r\nHost: a\r\n\r\n", "GET / HTTP/1.1\n\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
            assert!(!times_out(sent).await, "{sent:?}");
        }
    }
}
