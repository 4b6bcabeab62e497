//! Waits for conditions. Tests use it instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

use crate::Error;

const STEP: Duration = Duration::from_millis(20);

/// Result of a check.
pub enum Look<T> {
    /// The condition is true.
    Yes(T),
    /// The condition isn't true yet. The string describes the observed state for the timeout error.
    NotYet(String),
}

impl<T> Look<T> {
    /// Maps `Err` to [`Look::NotYet`], so that the check is retried.
    pub fn ok(result: Result<T, impl ToString>) -> Look<T> {
        result.map_or_else(|error| Look::NotYet(error.to_string()), Look::Yes)
    }
}

/// Polls a condition until it is true or `limit` expires. An error from the check is returned immediately.
pub async fn until<T>(
    what: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<Look<T>, Error>,
) -> Result<T, Error> {
    let start = Instant::now();
    loop {
        let last = match look().await? {
            Look::Yes(value) => return Ok(value),
            Look::NotYet(last) => last,
        };
        if start.elapsed() >= limit {
            return Err(Error::TooLate { what: what.to_owned(), waited_ms: start.elapsed().as_millis(), last });
        }
        tokio::time::sleep(STEP).await;
    }
}
