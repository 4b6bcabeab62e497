//! Lingering close of connections whose clients are still sending.
//!
//! If a socket is closed while it has unread bytes, the kernel resets the connection, and the client may lose a
//! response that it hasn't read yet. The server therefore first closes only its sending direction. It then reads and
//! discards input until the client closes the connection, too, or a timeout expires.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// Time that a client gets to read the response and close the connection.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);
/// Size of the buffer for discarded input.
const CHUNK_BYTES: usize = 8 << 10;

/// Connection whose shutdown waits until the client has closed its side.
pub(crate) struct Lingering<S> {
    stream: S,
    /// Linger timer, started when the write half is shut down.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> Lingering<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, timer: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Lingering<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<S> {
    quorate_tls::forward_writes!(stream);

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, timer } = &mut *self;
        let timer = match timer {
            Some(timer) => timer,
            None => {
                ready!(Pin::new(&mut *stream).poll_shutdown(cx))?;
                timer.insert(Box::pin(tokio::time::sleep(LINGER_TIMEOUT)))
            }
        };
        while timer.as_mut().poll(cx).is_pending() {
            let mut chunk = [MaybeUninit::uninit(); CHUNK_BYTES];
            let mut chunk = ReadBuf::uninit(&mut chunk);
            match ready!(Pin::new(&mut *stream).poll_read(cx, &mut chunk)) {
                Ok(()) if !chunk.filled().is_empty() => {}
                // The client has closed the connection, or the connection has failed.
                Ok(()) | Err(_) => break,
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn client_receives_response_while_still_sending() {
        let (client, server) = tokio::io::duplex(1 << 10);
        let (mut reader, mut writer) = tokio::io::split(client);
        let served = async move {
            let mut server = Lingering::new(server);
            server.write_all(b"enough").await.unwrap();
            server.shutdown().await.unwrap();
        };
        let sent = async move {
            writer.write_all(&[0; 64 << 10]).await.unwrap();
            writer.shutdown().await.unwrap();
        };
        let mut response = String::new();
        let (_, (), ()) = tokio::join!(reader.read_to_string(&mut response), served, sent);
        assert_eq!(response, "enough");
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_close_times_out_on_unresponsive_client() {
        let (_client, server) = tokio::io::duplex(1 << 10);
        let started = tokio::time::Instant::now();
        tokio::time::timeout(2 * LINGER_TIMEOUT, Lingering::new(server).shutdown()).await.unwrap().unwrap();
        assert_eq!(started.elapsed(), LINGER_TIMEOUT);
    }
}
