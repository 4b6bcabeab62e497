//! Runs RPCs with bounded concurrency.

use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::Error;

/// Kept low so that loading a page doesn't slow down the cluster's other clients.
const AT_ONCE: usize = 8;

/// Runs `call` for each item and returns the responses in order. Stops at the first error.
pub(super) async fn several<T, R, F>(
    items: impl IntoIterator<Item = T>,
    call: impl FnMut(T) -> F,
) -> Result<Vec<R>, Error>
where
    F: Future<Output = Result<R, Error>>,
{
    stream::iter(items).map(call).buffered(AT_ONCE).try_collect().await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn concurrency_is_bounded_and_order_preserved() {
        let (running, most) = (&Cell::new(0), &Cell::new(0));
        let call = |item: usize| async move {
            running.set(running.get() + 1);
            most.set(most.get().max(running.get()));
            yield_now().await;
            running.set(running.get() - 1);
            if item < 100 { Ok(item * 2) } else { Err(Error::NoEndpoint) }
        };
        let replies = several(0..100, call).await.unwrap();
        assert_eq!((replies.len(), replies[99], most.get()), (100, 198, AT_ONCE));
        assert!(several(0..200, call).await.is_err());
    }
}
