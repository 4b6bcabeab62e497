//! Exponential backoff with jitter, for every retry in Quorate. This crate is internal to Quorate's binaries.

use std::time::Duration;

/// Delays that double from `first` to `max`. Jitter shortens each by up to half, to avoid a thundering herd.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    retries: u32,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, retries: 0 }
    }

    /// Returns the delay before the next attempt. It is never above `max`.
    pub fn next_delay(&mut self) -> Duration {
        let ceiling = self.first.saturating_mul(2u32.saturating_pow(self.retries)).min(self.max);
        self.retries = self.retries.saturating_add(1);
        ceiling.mul_f64(rand::random_range(0.5..1.0))
    }

    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }

    /// Returns the number of delays since the last reset.
    pub fn retries(&self) -> u32 {
        self.retries
    }

    /// Resets the delay to `first`. Call it after a success.
    pub fn reset(&mut self) {
        self.retries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delay_doubles_up_to_max_until_reset() {
        let mut backoff = Backoff::new(SECOND, 5 * SECOND);
        for ceiling in [1, 2, 4].into_iter().chain([5; 100]).map(Duration::from_secs) {
            let delay = backoff.next_delay();
            assert!((ceiling / 2..=ceiling).contains(&delay), "{delay:?} for {ceiling:?}");
        }
        backoff.reset();
        assert!(backoff.next_delay() <= SECOND);
    }

    #[test]
    fn jitter_spreads_simultaneous_retries() {
        let delays: Vec<_> = (0..10).map(|_| Backoff::new(SECOND, SECOND).next_delay()).collect();
        assert!(delays.iter().any(|delay| *delay != delays[0]), "{delays:?}");
    }
}
