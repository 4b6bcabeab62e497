//! Waits for the first message of a server. It shows that the connection can be used for calls.
//!
//! An HTTP/2 server begins with its settings. Before that, even an open connection can turn out to be refused. With TLS
//! 1.3, a server checks the client's certificate only after the client has finished its handshake. A server that
//! expects TLS accepts a plain-text connection at first.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

/// Position of the type in an HTTP/2 frame.
const TYPE_AT: usize = 3;
const SETTINGS: u8 = 4;

/// `Ok` if the server has sent its settings, or else the reason why not.
pub(crate) type Greeting = Result<(), String>;

/// A connection that reports the server's first message to a listener.
pub(crate) struct Greeted<S> {
    stream: S,
    /// `None` after the report.
    listener: Option<mpsc::Sender<Greeting>>,
    /// Number of bytes received from the first frame, until its type is known.
    seen_bytes: usize,
}

impl<S> Greeted<S> {
    pub(crate) fn new(stream: S, listener: mpsc::Sender<Greeting>) -> Self {
        Self { stream, listener: Some(listener), seen_bytes: 0 }
    }

    /// Checks the bytes that were read, and reports the result when it is known.
    fn hear(&mut self, read: Result<&[u8], &io::Error>) {
        let greeting = match read {
            Ok([]) => Err("the server closed the connection".to_owned()),
            Ok(bytes) => match bytes.get(TYPE_AT - self.seen_bytes) {
                Some(&SETTINGS) => Ok(()),
                Some(_) => Err("the server's answer is not HTTP/2".to_owned()),
                None => {
                    self.seen_bytes += bytes.len();
                    return;
                }
            },
            Err(error) => Err(error.to_string()),
        };
        if let Some(listener) = self.listener.take() {
            // If a channel has reconnected by itself, there is no listener.
            let _ = listener.try_send(greeting);
        }
    }

    /// Hides write errors until the server's first message has arrived. A server that refuses the connection stops
    /// reading, but its reason can still be read.
    fn written<T>(&self, polled: Poll<io::Result<T>>, wanted: T) -> Poll<io::Result<T>> {
        match polled {
            Poll::Ready(Err(_)) if self.listener.is_some() => Poll::Ready(Ok(wanted)),
            polled => polled,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Greeted<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut this.stream).poll_read(context, buffer));
        if this.listener.is_some() {
            this.hear(read.as_ref().map(|()| &buffer.filled()[before..]));
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Greeted<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.stream).poll_write(context, bytes);
        this.written(polled, bytes.len())
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.stream).poll_flush(context);
        this.written(polled, ())
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Returns what is reported for a server that sends `pieces` and disconnects.
    async fn greeting(pieces: &[&[u8]]) -> Greeting {
        let (ours, mut theirs) = tokio::io::duplex(64);
        let (listener, mut told) = mpsc::channel(1);
        let mut stream = Greeted::new(ours, listener);
        for piece in pieces {
            theirs.write_all(piece).await.unwrap();
            assert_eq!(stream.read(&mut [0; 64]).await.unwrap(), piece.len());
        }
        drop(theirs);
        assert_eq!(stream.read(&mut [0; 64]).await.unwrap(), 0);
        told.recv().await.unwrap()
    }

    #[tokio::test]
    async fn a_server_greets_with_its_settings() {
        assert_eq!(greeting(&[b"\0\0\x12\x04\0\0\0\0\0"]).await, Ok(()));
        assert_eq!(greeting(&[b"\0", b"\0\x12", b"\x04"]).await, Ok(()));
    }

    #[tokio::test]
    async fn a_tls_alert_and_an_early_end_are_not_a_greeting() {
        assert!(greeting(&[b"\x15\x03\x01\0\x02\x02\x46"]).await.unwrap_err().contains("not HTTP/2"));
        assert!(greeting(&[b"\0\0"]).await.unwrap_err().contains("closed"));
    }

    #[tokio::test]
    async fn writes_fail_only_after_the_greeting() {
        let (ours, theirs) = tokio::io::duplex(64);
        let (listener, _told) = mpsc::channel(1);
        let mut stream = Greeted::new(ours, listener);
        drop(theirs);
        stream.write_all(b"lost").await.unwrap();
        assert_eq!(stream.read(&mut [0; 64]).await.unwrap(), 0);
        assert!(stream.write_all(b"late").await.is_err());
    }
}
