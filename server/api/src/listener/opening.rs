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
pub(crate) struct Opening<S> {
    stream: S,
    /// `None` once the empty line has arrived.
    time_left: Option<Pin<Box<Sleep>>>,
    /// Whether the client has sent nothing since the last end of a line.
    is_at_line_start: bool,
}

impl<S> Opening<S> {
    pub(crate) fn new(stream: S, limit: Duration) -> Self {
        Self { stream, time_left: Some(Box::pin(tokio::time::sleep(limit))), is_at_line_start: false }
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

impl<S: AsyncRead + Unpin> AsyncRead for Opening<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        let Some(time_left) = &mut self.time_left else { return read };
        if read.is_pending() {
            return time_left.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()));
        }
        if self.complete_empty_line(&buf.filled()[before..]) {
            self.time_left = None;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Opening<S> {
    quorate_tls::forward_writes!(stream);

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const LIMIT: Duration = Duration::from_millis(50);

    /// Returns true if the connection times out after the client sends `sent` and goes idle.
    async fn ends(sent: &str) -> bool {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let mut server = Opening::new(server, LIMIT);
        client.write_all(sent.as_bytes()).await.unwrap();
        let mut received = vec![0; sent.len()];
        server.read_exact(&mut received).await.unwrap();
        assert_eq!(received, sent.as_bytes());
        match tokio::time::timeout(3 * LIMIT, server.read_u8()).await {
            Ok(read) => read.unwrap_err().kind() == io::ErrorKind::TimedOut,
            Err(_) => false,
        }
    }

    #[tokio::test]
    async fn connection_times_out_without_complete_request() {
        for sent in ["", "GET", "GET / HTTP/1.1\r\n", "GET / HTTP/1.1\r\nHost: a\r\n"] {
            assert!(ends(sent).await, "{sent:?}");
        }
    }

    #[tokio::test]
    async fn connection_may_idle_after_first_request() {
        for sent in ["GET / HTTP/1.1\r\nHost: a\r\n\r\n", "GET / HTTP/1.1\n\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
            assert!(!ends(sent).await, "{sent:?}");
        }
    }
}
