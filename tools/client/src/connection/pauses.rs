//! Reconnect backoff for a cluster whose endpoints all refuse connections.

use std::time::Duration;

/// The initial delay, multiplier and jitter are gRPC's defaults.
const FIRST: Duration = Duration::from_secs(1);
const GROWTH: f64 = 1.6;
const JITTER: f64 = 0.2;
/// Far below gRPC's maximum delay, so that a watch resumes soon after the cluster recovers.
const LONGEST: Duration = Duration::from_secs(10);

/// Exponential backoff with jitter.
pub(crate) struct Pauses {
    next: Duration,
}

impl Pauses {
    pub(crate) fn new() -> Self {
        Self { next: FIRST }
    }

    pub(crate) fn next(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.mul_f64(GROWTH).min(LONGEST);
        pause.mul_f64(rand::random_range(1.0 - JITTER..1.0 + JITTER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_exponentially_up_to_maximum() {
        let mut pauses = Pauses::new();
        for wanted in [1.0, 1.6, 2.56, 4.096, 6.5536, 10.0, 10.0] {
            let pause = pauses.next().as_secs_f64();
            assert!((pause / wanted - 1.0).abs() < JITTER + 0.001, "{pause} for {wanted}");
        }
    }
}
