//! Waits for conditions. Tests use it instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

use crate::Error;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Result of a check.
pub enum Check<T> {
    /// The condition is true.
    Ready(T),
    /// The condition isn't true yet. The string describes the observed state for the timeout error.
    Pending(String),
}

impl<T> Check<T> {
    /// Maps `Err` to [`Check::Pending`], so that the check is retried.
    pub fn from_result(result: Result<T, impl ToString>) -> Check<T> {
        result.map_or_else(|error| Check::Pending(error.to_string()), Check::Ready)
    }
}

/// Polls a condition until it is true or `timeout` expires. An error from the check is returned immediately.
pub async fn until<T>(
    what: &str,
    timeout: Duration,
    check: impl AsyncFnMut() -> Result<Check<T>, Error>,
) -> Result<T, Error> {
    poll(what, timeout, POLL_INTERVAL, check).await
}

/// Like [`until`], but polls less often. It is for checks that call Kubernetes or start a process, which would
/// otherwise keep a CPU busy.
pub async fn slowly_until<T>(
    what: &str,
    timeout: Duration,
    check: impl AsyncFnMut() -> Result<Check<T>, Error>,
) -> Result<T, Error> {
    poll(what, timeout, SLOW_POLL_INTERVAL, check).await
}

async fn poll<T>(
    what: &str,
    timeout: Duration,
    interval: Duration,
    mut check: impl AsyncFnMut() -> Result<Check<T>, Error>,
) -> Result<T, Error> {
    let start = Instant::now();
    loop {
        let last = match check().await? {
            Check::Ready(value) => return Ok(value),
            Check::Pending(last) => last,
        };
        if start.elapsed() >= timeout {
            return Err(Error::Timeout { what: what.to_owned(), waited_ms: start.elapsed().as_millis(), last });
        }
        tokio::time::sleep(interval).await;
    }
}
