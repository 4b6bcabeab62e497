//! Waits for the server's HTTP/2 connection preface (a SETTINGS frame), which shows that a connection is usable.
//!
//! Until then, even an established connection can be rejected. With TLS 1.3, the server verifies the client certificate
//! only after the client has finished its handshake, and a TLS server accepts a plaintext connection at first.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

/// Offset of the type field in an HTTP/2 frame header.
const FRAME_TYPE_OFFSET: usize = 3;
const SETTINGS: u8 = 4;

/// `Ok` if the server sent its SETTINGS frame, or else the connection error.
pub(crate) type PrefaceResult = Result<(), String>;

/// A stream wrapper that reports on a channel whether the server's preface has arrived.
pub(crate) struct PrefaceStream<S> {
    stream: S,
    /// `None` once the result has been sent.
    notify: Option<mpsc::Sender<PrefaceResult>>,
    /// Number of bytes received from the first frame, until its type is known.
    seen_bytes: usize,
}

impl<S> PrefaceStream<S> {
    pub(crate) fn new(stream: S, notify: mpsc::Sender<PrefaceResult>) -> Self {
        Self { stream, notify: Some(notify), seen_bytes: 0 }
    }

    /// Inspects the result of a read, and reports the outcome once the first frame's type is known.
    fn on_read(&mut self, read: Result<&[u8], &io::Error>) {
        let result = match read {
            Ok([]) => Err("the server closed the connection".to_owned()),
            Ok(bytes) => match bytes.get(FRAME_TYPE_OFFSET - self.seen_bytes) {
                Some(&SETTINGS) => Ok(()),
                Some(_) => Err("the server's response is not HTTP/2".to_owned()),
                None => {
                    self.seen_bytes += bytes.len();
                    return;
                }
            },
            Err(error) => Err(error.to_string()),
        };
        if let Some(notify) = self.notify.take() {
            // A failed send is harmless. Only the first connection attempt waits for this result, so there is no
            // receiver when tonic reconnects automatically.
            let _ = notify.try_send(result);
        }
    }

    /// Treats failed writes as successful while waiting for the server's HTTP/2 preface. If the server rejects the
    /// connection, a write fails with an unhelpful error such as "broken pipe". Ignoring it lets the next read report
    /// the real cause, such as a TLS alert.
    fn mask_write_error<T>(&self, polled: Poll<io::Result<T>>, fallback: T) -> Poll<io::Result<T>> {
        match polled {
            Poll::Ready(Err(_)) if self.notify.is_some() => Poll::Ready(Ok(fallback)),
            polled => polled,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PrefaceStream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut this.stream).poll_read(context, buffer));
        if this.notify.is_some() {
            this.on_read(read.as_ref().map(|()| &buffer.filled()[before..]));
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PrefaceStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.stream).poll_write(context, bytes);
        this.mask_write_error(polled, bytes.len())
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.stream).poll_flush(context);
        this.mask_write_error(polled, ())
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
    async fn check_preface(pieces: &[&[u8]]) -> PrefaceResult {
        let (ours, mut theirs) = tokio::io::duplex(64);
        let (notify, mut results) = mpsc::channel(1);
        let mut stream = PrefaceStream::new(ours, notify);
        for piece in pieces {
            theirs.write_all(piece).await.unwrap();
            assert_eq!(stream.read(&mut [0; 64]).await.unwrap(), piece.len());
        }
        drop(theirs);
        assert_eq!(stream.read(&mut [0; 64]).await.unwrap(), 0);
        results.recv().await.unwrap()
    }

    #[tokio::test]
    async fn settings_frame_is_accepted_as_http2_preface() {
        assert_eq!(check_preface(&[b"\0\0\x12\x04\0\0\0\0\0"]).await, Ok(()));
        assert_eq!(check_preface(&[b"\0", b"\0\x12", b"\x04"]).await, Ok(()));
    }

    #[tokio::test]
    async fn tls_alert_or_early_eof_fails_http2_preface() {
        assert!(check_preface(&[b"\x15\x03\x01\0\x02\x02\x46"]).await.unwrap_err().contains("not HTTP/2"));
        assert!(check_preface(&[b"\0\0"]).await.unwrap_err().contains("closed"));
    }

    #[tokio::test]
    async fn write_errors_are_suppressed_until_preface_check_completes() {
        let (ours, theirs) = tokio::io::duplex(64);
        let (notify, _results) = mpsc::channel(1);
        let mut stream = PrefaceStream::new(ours, notify);
        drop(theirs);
        stream.write_all(b"lost").await.unwrap();
        assert_eq!(stream.read(&mut [0; 64]).await.unwrap(), 0);
        assert!(stream.write_all(b"late").await.is_err());
    }
}
