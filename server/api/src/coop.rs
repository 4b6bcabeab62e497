//! Cooperative yielding between the chunks of a large response, so that other connections are served.
//!
//! A client that reads as fast as the server writes would otherwise occupy a thread until the response is complete. A
//! task that only wakes itself doesn't help: the runtime may poll it dozens of times before it checks the sockets for
//! new requests. A task that calls `yield_now` continues after that check.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;
use futures::{Stream, StreamExt};
use tokio::task::yield_now;

/// Bytes that a thread writes in about 0.1 ms.
pub const YIELD_BYTES: usize = 256 << 10;

/// Wraps a stream so that it yields to the runtime every `YIELD_BYTES`. `chunk_bytes` is the approximate size of an
/// item.
pub fn with_yields<T>(chunks: impl Stream<Item = T>, chunk_bytes: usize) -> impl Stream<Item = T> {
    let batch = (YIELD_BYTES / chunk_bytes).max(1);
    chunks.enumerate().then(move |(at, chunk)| async move {
        if at % batch == batch - 1 {
            yield_now().await;
        }
        chunk
    })
}

/// Yields from a `poll` function: returns `Poll::Pending`, and wakes the task after others have run.
pub fn poll_yield<T>(cx: &mut Context<'_>) -> Poll<T> {
    let _ = pin!(yield_now()).poll(cx);
    Poll::Pending
}

/// Lasts until the runtime has run other tasks, however often its own task is woken meanwhile.
pub(crate) struct Pause(Arc<PauseEnd>);

#[derive(Default)]
struct PauseEnd {
    is_reached: AtomicBool,
    task: AtomicWaker,
}

impl Pause {
    pub(crate) fn start() -> Self {
        let end = Arc::<PauseEnd>::default();
        let _ = poll_yield::<()>(&mut Context::from_waker(&Waker::from(end.clone())));
        Self(end)
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        self.0.task.register(cx.waker());
        if self.0.is_reached.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Wake for PauseEnd {
    fn wake(self: Arc<Self>) {
        self.is_reached.store(true, Ordering::Release);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn stream_yields_to_other_tasks_without_losing_items() {
        let turns = Arc::new(AtomicUsize::new(0));
        let counted = turns.clone();
        tokio::spawn(async move {
            loop {
                counted.fetch_add(1, Ordering::Relaxed);
                yield_now().await;
            }
        });
        let got: Vec<usize> = with_yields(stream::iter(0..100), YIELD_BYTES / 4).collect().await;
        assert_eq!(got, (0..100).collect::<Vec<_>>());
        assert!(turns.load(Ordering::Relaxed) >= 25);
    }
}
