//! Decides when a member asks the cluster to delay writes. A member whose disk alone is full can't refuse the others'
//! writes, and they would use up the space that its RocksDB compactions need. It usually frees enough within a moment.

use std::time::{Duration, Instant};

pub const MAX_DELAY: Duration = Duration::from_secs(2);
/// After a delay that didn't help, the disk must have space for this long. Other files probably fill it.
const COOLDOWN: Duration = Duration::from_secs(10);

#[derive(Debug, Default, Clone, Copy)]
pub enum GrowthDelay {
    /// The disk hasn't had space since the member started, or for long enough since the last delay.
    #[default]
    Spent,
    /// A disk that becomes full from this time on gets a delay.
    ReadyFrom(Instant),
    ActiveUntil(Instant),
}

impl GrowthDelay {
    pub fn record(&mut self, is_full: bool, now: Instant) {
        *self = match (*self, is_full) {
            (Self::ReadyFrom(from), true) if from <= now => Self::ActiveUntil(now + MAX_DELAY),
            (Self::ReadyFrom(_), true) => Self::Spent,
            (Self::ActiveUntil(until), false) if now < until => Self::ReadyFrom(now),
            (Self::ActiveUntil(_) | Self::Spent, false) => Self::ReadyFrom(now + COOLDOWN),
            (Self::ActiveUntil(_) | Self::Spent, true) | (Self::ReadyFrom(_), false) => *self,
        };
    }

    pub fn is_active(self, now: Instant) -> bool {
        matches!(self, Self::ActiveUntil(until) if now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is the state of the disk for one second: `#` is full. Marks the seconds of delay with `^`.
    fn delays(disk: &str) -> String {
        let (start, mut delay) = (Instant::now(), GrowthDelay::default());
        let second = |(state, seconds)| {
            let now = start + Duration::from_secs(seconds);
            delay.record(state == '#', now);
            if delay.is_active(now) { '^' } else { ' ' }
        };
        disk.chars().zip(0..).map(second).collect()
    }

    #[test]
    fn writes_wait_again_only_for_a_member_that_has_freed_space_in_time() {
        let disk = "##..........#.#.####.###.###..........#";
        let wait = "            ^ ^ ^^                    ^";
        assert_eq!(delays(disk), wait);
    }
}
