//! Tracks the outbound connections to one peer, whichever library owns them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep};

#[derive(Default)]
pub struct Connections {
    /// Dropping a receiver aborts its connection.
    open: Mutex<Vec<oneshot::Receiver<()>>>,
    /// The number of open connections on which the peer has sent data.
    established: AtomicUsize,
    closed: Notify,
}

impl Connections {
    /// The connection fails unless data arrives within `response_timeout`, because a proxy accepts connections before it
    /// has reached the peer.
    pub async fn track<S>(
        self: &Arc<Self>,
        connecting: impl Future<Output = io::Result<S>>,
        response_timeout: Duration,
    ) -> io::Result<Tracked<S>> {
        let (mut registration, receiver) = oneshot::channel();
        self.open.lock().retain_mut(|connection| connection.now_or_never().is_none());
        self.open.lock().push(receiver);
        let stream = tokio::select! {
            biased;
            () = registration.cancellation() => Err(aborted()),
            connected = connecting => connected,
        }?;
        let response_deadline = Some(Box::pin(sleep(response_timeout)));
        Ok(Tracked { stream, response_deadline, registration, connections: self.clone() })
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
    /// `None` after the first read.
    response_deadline: Option<Pin<Box<Sleep>>>,
    registration: oneshot::Sender<()>,
    /// Keeps the registration alive if the peer isn't a known member, or stops being one.
    connections: Arc<Connections>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Tracked<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if Pin::new(&mut self.stream).poll_read(cx, buf)?.is_ready() {
            if self.response_deadline.take().is_some() {
                self.connections.established.fetch_add(1, Ordering::Relaxed);
            }
            return Poll::Ready(Ok(()));
        }
        if self.response_deadline.as_mut().is_some_and(|deadline| deadline.poll_unpin(cx).is_ready()) {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "no response on a new connection")));
        }
        self.registration.poll_canceled(cx).map(|()| Err(aborted()))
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
        if self.response_deadline.is_none() {
            self.connections.established.fetch_sub(1, Ordering::Relaxed);
        }
        self.connections.closed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;
    use crate::testing::TEST_TIMEOUT;

    #[tokio::test]
    async fn abort_fails_pending_reads_and_connection_attempts() {
        let (connections, (ours, _theirs)) = (Arc::<Connections>::default(), tokio::io::duplex(1));
        let mut open = connections.track(ready(Ok(ours)), TEST_TIMEOUT).await.unwrap();
        let (read, attempt, ()) =
            futures::join!(open.read_u8(), connections.track::<()>(pending(), TEST_TIMEOUT), async {
                connections.abort()
            });
        assert!(read.is_err() && attempt.is_err());
        assert!(connections.closed().now_or_never().is_none());
        drop(open);
        connections.closed().await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_first_response_has_deadline() {
        for responds in [false, true] {
            let (connections, (ours, mut theirs)) = (Arc::<Connections>::default(), tokio::io::duplex(1));
            let mut open = connections.track(ready(Ok(ours)), TEST_TIMEOUT).await.unwrap();
            if responds {
                theirs.write_u8(0).await.unwrap();
            }
            let stays_open = timeout(2 * TEST_TIMEOUT, open.read_u16()).await.is_err();
            assert_eq!([stays_open, connections.any_established()], [responds; 2]);
            drop(open);
            assert!(!connections.any_established());
        }
    }
}
