//! Tracks the outbound connections to one peer, whichever library owns them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::channel::oneshot;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;

#[derive(Default)]
pub struct Connections {
    /// Dropping a receiver aborts its connection.
    open: Mutex<Vec<oneshot::Receiver<()>>>,
    /// The number of open connections on which the peer has sent data.
    established: AtomicUsize,
    closed: Notify,
}

impl Connections {
    pub async fn track<S>(self: &Arc<Self>, connecting: impl Future<Output = io::Result<S>>) -> io::Result<Tracked<S>> {
        let (mut registration, receiver) = oneshot::channel();
        self.open.lock().retain_mut(|connection| connection.now_or_never().is_none());
        self.open.lock().push(receiver);
        let stream = tokio::select! {
            biased;
            () = registration.cancellation() => Err(aborted()),
            connected = connecting => connected,
        }?;
        Ok(Tracked { stream, is_established: false, registration, connections: self.clone() })
    }

    pub fn any_established(&self) -> bool {
        self.established.load(Ordering::Relaxed) > 0
    }

    /// Fails all connections and connection attempts.
    pub fn abort(&self) {
        self.open.lock().clear();
    }

    /// Completes if a connection has closed since the last call.
    pub async fn closed(&self) {
        self.closed.notified().await;
    }
}

fn aborted() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the member has restarted at another address")
}

pub struct Tracked<S> {
    stream: S,
    is_established: bool,
    registration: oneshot::Sender<()>,
    /// Keeps the registration alive if the peer isn't a known member, or stops being one.
    connections: Arc<Connections>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Tracked<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if Pin::new(&mut self.stream).poll_read(cx, buf)?.is_pending() {
            return self.registration.poll_canceled(cx).map(|()| Err(aborted()));
        }
        if buf.filled().len() > before && !std::mem::replace(&mut self.is_established, true) {
            self.connections.established.fetch_add(1, Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Tracked<S> {
    quorate_tls::forward_writes!(stream);

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S> Drop for Tracked<S> {
    fn drop(&mut self) {
        if self.is_established {
            self.connections.established.fetch_sub(1, Ordering::Relaxed);
        }
        self.connections.closed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn abort_fails_pending_reads_and_connection_attempts() {
        let (connections, (ours, _theirs)) = (Arc::<Connections>::default(), tokio::io::duplex(1));
        let mut open = connections.track(ready(Ok(ours))).await.unwrap();
        let (read, attempt, ()) =
            futures::join!(open.read_u8(), connections.track::<()>(pending()), async { connections.abort() });
        assert!(read.is_err() && attempt.is_err());
        assert!(connections.closed().now_or_never().is_none());
        drop(open);
        connections.closed().await;
    }

    #[tokio::test]
    async fn only_data_establishes_connection() {
        for (response, is_established) in [("", false), ("data", true)] {
            let connections = Arc::<Connections>::default();
            let mut open = connections.track(ready(Ok(response.as_bytes()))).await.unwrap();
            open.read_to_end(&mut Vec::new()).await.unwrap();
            assert_eq!(connections.any_established(), is_established);
            drop(open);
            assert!(!connections.any_established());
        }
    }
}
