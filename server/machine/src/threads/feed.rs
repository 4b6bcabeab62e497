//! Bridges a blocking iterator, such as a file's chunks, to an async channel.

use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::simulated::{is_simulated, simulate_latency};

/// Iterates `source` on a blocking thread and sends its items to `queue`. Stops at the first error, or when the
/// receiver is dropped.
pub fn feed<T: Send + 'static, E: Send + 'static>(
    source: impl Iterator<Item = Result<T, E>> + Send + 'static,
    queue: mpsc::Sender<T>,
) -> JoinHandle<Result<(), E>> {
    if !is_simulated() {
        return tokio::task::spawn_blocking(move || {
            for item in source {
                if queue.blocking_send(item?).is_err() {
                    break;
                }
            }
            Ok::<(), E>(())
        });
    }
    tokio::spawn(async move {
        for item in source {
            simulate_latency().await;
            if queue.send(item?).await.is_err() {
                break;
            }
        }
        Ok::<(), E>(())
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::simulate;
    use super::*;

    async fn check() {
        let (queue, mut items) = mpsc::channel(2);
        let producer = feed([Ok(1), Ok(2), Ok(3), Err("end"), Ok(4)].into_iter(), queue);
        for expected in 1..=3 {
            assert_eq!(items.recv().await, Some(expected));
        }
        assert_eq!((items.recv().await, producer.await.unwrap()), (None, Err("end")));

        let (queue, mut items) = mpsc::channel(2);
        let producer = feed((0..).map(Ok::<u64, ()>), queue);
        assert_eq!(items.recv().await, Some(0));
        drop(items);
        assert_eq!(producer.await.unwrap(), Ok(()), "dropping the receiver must stop the iterator");
    }

    #[tokio::test]
    async fn feed_sends_in_order_until_error_or_receiver_drop() {
        check().await;
        simulate(|| Duration::from_micros(1));
        check().await;
    }
}
