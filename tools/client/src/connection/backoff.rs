//! Reconnect backoff for a cluster whose endpoints all refuse connections.

use std::time::Duration;

/// The initial delay, multiplier and jitter are gRPC's defaults.
const INITIAL_DELAY: Duration = Duration::from_secs(1);
const MULTIPLIER: f64 = 1.6;
const JITTER: f64 = 0.2;
/// Far below gRPC's maximum delay, so that a watch resumes soon after the cluster recovers.
const DELAY_MAX: Duration = Duration::from_secs(10);

/// Exponential backoff with jitter.
pub(crate) struct ConnectBackoff {
    next: Duration,
}

impl ConnectBackoff {
    pub(crate) fn new() -> Self {
        Self { next: INITIAL_DELAY }
    }

    pub(crate) fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.mul_f64(MULTIPLIER).min(DELAY_MAX);
        delay.mul_f64(rand::random_range(1.0 - JITTER..1.0 + JITTER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_exponentially_up_to_maximum() {
        let mut backoff = ConnectBackoff::new();
        for expected in [1.0, 1.6, 2.56, 4.096, 6.5536, 10.0, 10.0] {
            let delay = backoff.next_delay().as_secs_f64();
            assert!((delay / expected - 1.0).abs() < JITTER + 0.001, "{delay} for {expected}");
        }
    }
}
