//! Pauses between attempts to connect to a cluster that refuses all connections.

use std::time::Duration;

/// First pause. It is that of gRPC's clients, as are the growth and the jitter.
const FIRST: Duration = Duration::from_secs(1);
const GROWTH: f64 = 1.6;
const JITTER: f64 = 0.2;
/// Longest pause. It is far below gRPC's, so that a watch soon notices when its cluster is available again.
const LONGEST: Duration = Duration::from_secs(10);

/// Pauses that grow with each attempt.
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
    fn pauses_grow_up_to_a_limit() {
        let mut pauses = Pauses::new();
        for wanted in [1.0, 1.6, 2.56, 4.096, 6.5536, 10.0, 10.0] {
            let pause = pauses.next().as_secs_f64();
            assert!((pause / wanted - 1.0).abs() < JITTER + 0.001, "{pause} for {wanted}");
        }
    }
}
