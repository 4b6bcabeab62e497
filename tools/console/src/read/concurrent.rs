//! Runs RPCs with bounded concurrency.

use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::Error;

/// Kept low so that loading a page doesn't slow down the cluster's other clients.
const MAX_CONCURRENCY: usize = 8;

/// Runs `call` for each item and returns the responses in order. Stops at the first error.
pub(super) async fn map_concurrent<T, R, F>(
    items: impl IntoIterator<Item = T>,
    call: impl FnMut(T) -> F,
) -> Result<Vec<R>, Error>
where
    F: Future<Output = Result<R, Error>>,
{
    stream::iter(items).map(call).buffered(MAX_CONCURRENCY).try_collect().await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn concurrency_is_bounded_and_order_preserved() {
        let (running, peak) = (&Cell::new(0), &Cell::new(0));
        let call = |item: usize| async move {
            running.set(running.get() + 1);
            peak.set(peak.get().max(running.get()));
            yield_now().await;
            running.set(running.get() - 1);
            if item < 100 { Ok(item * 2) } else { Err(Error::NoEndpoint) }
        };
        let responses = map_concurrent(0..100, call).await.unwrap();
        assert_eq!((responses.len(), responses[99], peak.get()), (100, 198, MAX_CONCURRENCY));
        assert!(map_concurrent(0..200, call).await.is_err());
    }
}
