//! Tracks the outbound connections to one peer, whichever library owns them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::Instant;

/// After a pause, a process first reads what its kernel has buffered. That doesn't show that the connection still works.
const DRAIN_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Connections {
    open: Mutex<Vec<Entry>>,
    closed: Notify,
}

/// Dropping it aborts its connection.
struct Entry {
    registration: oneshot::Receiver<()>,
    started: Instant,
    reads: SharedReads,
}

/// `None` before the peer's first data, and after the connection has closed.
type SharedReads = Arc<Mutex<Option<Reads>>>;

impl Entry {
    fn is_established(&self) -> bool {
        self.reads.lock().is_some()
    }

    fn is_stale(&self, timeout: Duration) -> bool {
        self.reads.lock().is_some_and(|reads| reads.silence() >= timeout)
    }
}

/// When the peer has sent data on a connection.
#[derive(Clone, Copy)]
struct Reads {
    last: Instant,
    /// The longest time between two recent reads, and when it ended.
    gap: Duration,
    gap_end: Instant,
}

impl Reads {
    fn record(previous: Option<Self>) -> Self {
        let now = Instant::now();
        let gap = previous.map_or(Duration::ZERO, |reads| now - reads.last);
        match previous {
            Some(reads) if gap < reads.gap && now - reads.gap_end < DRAIN_TIME => Self { last: now, ..reads },
            _ => Self { last: now, gap, gap_end: now },
        }
    }

    fn silence(self) -> Duration {
        self.gap.max(self.last.elapsed())
    }
}

impl Connections {
    pub async fn track<S>(self: &Arc<Self>, connecting: impl Future<Output = io::Result<S>>) -> io::Result<Tracked<S>> {
        let (mut registration, receiver) = oneshot::channel();
        self.open.lock().retain_mut(|entry| (&mut entry.registration).now_or_never().is_none());
        let reads = SharedReads::default();
        self.open.lock().push(Entry { registration: receiver, started: Instant::now(), reads: reads.clone() });
        let stream = tokio::select! {
            biased;
            () = registration.cancellation() => Err(aborted()),
            connected = connecting => connected,
        }?;
        Ok(Tracked { stream, reads, registration, connections: self.clone() })
    }

    pub fn any_established(&self) -> bool {
        self.open.lock().iter().any(Entry::is_established)
    }

    /// Returns whether an established connection has been silent for `timeout`, until now or just before.
    pub fn any_stale(&self, timeout: Duration) -> bool {
        self.open.lock().iter().any(|entry| entry.is_stale(timeout))
    }

    pub fn abort_stale(&self, timeout: Duration) {
        self.open.lock().retain(|entry| !entry.is_stale(timeout));
    }

    /// Fails all connections and connection attempts.
    pub fn abort(&self) {
        self.open.lock().clear();
    }

    /// Fails those on which the peer has sent nothing since they started, at least `timeout` ago.
    pub fn abort_silent(&self, timeout: Duration) {
        self.open.lock().retain(|entry| entry.is_established() || entry.started.elapsed() < timeout);
    }

    /// Completes if a connection has closed since the last call.
    pub async fn closed(&self) {
        self.closed.notified().await;
    }
}

fn aborted() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the member responds only on a new connection")
}

pub struct Tracked<S> {
    stream: S,
    reads: SharedReads,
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
        if buf.filled().len() > before {
            let mut reads = self.reads.lock();
            *reads = Some(Reads::record(*reads));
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
        *self.reads.lock() = None;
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

    #[tokio::test(start_paused = true)]
    async fn data_that_was_buffered_during_pause_leaves_connection_stale() {
        let (connections, timeout) = (Arc::<Connections>::default(), Duration::from_secs(5));
        let mut open = connections.track(ready(Ok(tokio::io::repeat(0)))).await.unwrap();
        for (wait, is_stale) in [(timeout, false), (timeout, true), (DRAIN_TIME / 2, true), (DRAIN_TIME, false)] {
            tokio::time::advance(wait).await;
            open.read_u8().await.unwrap();
            assert_eq!(connections.any_stale(timeout), is_stale, "after {wait:?}");
        }
    }

    #[tokio::test]
    async fn only_data_establishes_connection() {
        for (response, is_established) in [("", false), ("data", true)] {
            let connections = Arc::<Connections>::default();
            let mut open = connections.track(ready(Ok(response.as_bytes()))).await.unwrap();
            open.read_to_end(&mut Vec::new()).await.unwrap();
            assert_eq!(connections.any_established(), is_established);
            connections.abort_silent(Duration::from_secs(3600));
            assert!(!open.registration.is_canceled());
            connections.abort_silent(Duration::ZERO);
            assert_eq!(open.registration.is_canceled(), !is_established);
            drop(open);
            assert!(!connections.any_established());
        }
    }
}
