//! The seeded PRNG for the simulator's own decisions.

use std::time::Duration;

/// Generator of random numbers (SplitMix64). The same seed gives the same numbers.
pub struct Random(u64);

/// Returns the next state of a generator, and its next number.
pub(crate) fn mix(state: u64) -> (u64, u64) {
    let state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (state, mixed ^ (mixed >> 31))
}

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(mix(seed).1)
    }

    pub fn next_u64(&mut self) -> u64 {
        let (state, number) = mix(self.0);
        self.0 = state;
        number
    }

    /// Forks an independent generator, whose sequence doesn't depend on later draws from this one.
    pub fn split(&mut self) -> Self {
        Self::new(self.next_u64())
    }

    /// Returns a number below `limit`, or 0 if that is 0.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.next_u64() % limit.max(1)
    }

    /// Returns true with a probability of `percent` percent.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns a duration in `from..to`, in steps of a microsecond.
    pub fn duration(&mut self, from: Duration, to: Duration) -> Duration {
        let span_us = u64::try_from(to.saturating_sub(from).as_micros()).unwrap_or(u64::MAX);
        from + Duration::from_micros(self.below(span_us))
    }

    /// Returns one of the items, or `None` for an empty list.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        let at = usize::try_from(self.below(items.len() as u64)).ok()?;
        items.get(at).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_in_range_and_determined_by_seed() {
        let (mut one, mut same) = (Random::new(5), Random::new(5));
        let (from, to) = (Duration::from_millis(3), Duration::from_millis(4));
        for _ in 0..1000 {
            let time = one.duration(from, to);
            assert!(time >= from && time < to);
            assert_eq!(same.duration(from, to), time);
        }
        assert_eq!(one.pick::<u64>(&[]), None);
        assert!([1, 2, 3].contains(&one.pick(&[1, 2, 3]).unwrap()));
        assert_eq!((one.below(0), one.chance(0), one.chance(100)), (0, false, true));
    }
}
