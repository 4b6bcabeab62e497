//! Pings keep NATs and proxies from dropping an idle connection. Their absence shows that it is half-open.

use std::task::Poll;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use quorate_member::wakeups;
use tokio::sync::mpsc;

use crate::timing::Timing;

/// Adds an empty message to `messages` once per `interval`.
pub fn with_pings<M: Default>(messages: impl Stream<Item = M>, interval: Duration) -> impl Stream<Item = M> + Unpin {
    with_ticks(messages, interval).map(Option::unwrap_or_default)
}

/// Adds the messages of `queue` until `messages` ends.
pub fn with_queued<M>(messages: impl Stream<Item = M>, mut queue: mpsc::Receiver<M>) -> impl Stream<Item = M> {
    let mut messages = Box::pin(messages);
    stream::poll_fn(move |cx| match queue.poll_recv(cx) {
        Poll::Ready(Some(message)) => Poll::Ready(Some(message)),
        _ => messages.poll_next_unpin(cx),
    })
}

/// Ends `frames` after a silence that would have made the sender close the connection.
pub fn until_silent<F>(frames: impl Stream<Item = F>, timing: Timing) -> impl Stream<Item = F> + Unpin {
    // Counts ticks instead of time, so that neither a pause of this process nor backpressure closes the connection.
    let (mut frames, mut silent_ticks) = (with_ticks(frames, timing.keepalive), 0);
    stream::poll_fn(move |cx| {
        while silent_ticks * timing.keepalive < 2 * timing.inactivity {
            match std::task::ready!(frames.poll_next_unpin(cx)) {
                Some(None) => silent_ticks += 1,
                frame => {
                    silent_ticks = 0;
                    return Poll::Ready(frame.flatten());
                }
            }
        }
        Poll::Ready(None)
    })
}

/// Inserts `None` once per `interval`, which is cheaper than a timeout for each item.
fn with_ticks<T>(items: impl Stream<Item = T>, interval: Duration) -> impl Stream<Item = Option<T>> + Unpin {
    let ticks = stream::repeat(()).then(move |()| tokio::time::sleep(wakeups::next(interval)));
    let (mut items, mut ticks) = (Box::pin(items), Box::pin(ticks));
    stream::poll_fn(move |cx| match items.poll_next_unpin(cx) {
        Poll::Ready(item) => Poll::Ready(item.map(Some)),
        Poll::Pending => ticks.poll_next_unpin(cx).map(|_| Some(None)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_stream_ends_only_without_pings() {
        let timing = Timing::new(Duration::from_millis(100), Duration::from_secs(1));
        let pings = with_pings(stream::pending::<u8>(), timing.keepalive).take(50);
        assert_eq!(until_silent(pings.chain(stream::pending()), timing).count().await, 50);
    }
}
