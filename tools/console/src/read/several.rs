//! Makes many calls, a few at a time.

use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::Error;

/// Number of calls that run together, so that a page delays no other client of the cluster.
const AT_ONCE: usize = 8;

/// Makes a call for each item, and returns the replies in the order of the items. The first error ends it.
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
    async fn few_calls_run_together_and_their_replies_are_in_order() {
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
