//! Lets the handlers of a connection's requests run before it reads more.
//!
//! hyper reads all that a fast client has sent, but a request counts against the memory budget only once its handler
//! runs. Many connections would each buffer megabytes until then.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::coop::{Pause, YIELD_BYTES};

/// Stream that yields to the runtime after reading [`YIELD_BYTES`] without a pause.
pub(super) struct ReadYields<S> {
    stream: S,
    read_bytes: usize,
    /// One `Pending` wouldn't do: hyper reads again after each new request.
    pause: Option<Pause>,
}

impl<S> ReadYields<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, read_bytes: 0, pause: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadYields<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.read_bytes >= YIELD_BYTES {
            ready!(self.pause.get_or_insert_with(Pause::start).poll(cx));
            (self.read_bytes, self.pause) = (0, None);
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.read_bytes = if read.is_pending() { 0 } else { self.read_bytes + buf.filled().len() - before };
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadYields<S> {
    quorate_tls::forward_writes!(stream);

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use tokio::io::{AsyncReadExt, repeat};

    use super::*;

    #[tokio::test]
    async fn reads_continue_only_after_other_tasks_have_run() {
        let (mut stream, mut buffer) = (ReadYields::new(repeat(1)), vec![0; YIELD_BYTES]);
        stream.read_exact(&mut buffer).await.unwrap();
        let handler = tokio::spawn(async {});
        for _ in 0..3 {
            assert!(poll!(Box::pin(stream.read_u8())).is_pending());
        }
        assert_eq!(stream.read_u8().await.unwrap(), 1);
        assert!(handler.is_finished());
    }
}
