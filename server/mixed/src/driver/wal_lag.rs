//! Compares a leader's WAL with that of its fastest follower.

use std::collections::VecDeque;

const MAX_SAMPLES: usize = 1024;

#[derive(Default)]
pub struct WalLag {
    durable: u64,
    /// The log's last index at each tick until it is durable, with the ticks for which no follower had it.
    samples: VecDeque<(u64, u32)>,
    /// Ticks without progress since a follower has had the first sample.
    behind_ticks: u32,
}

impl WalLag {
    /// Takes the leader's last and durable indexes, and the followers' highest match index. Returns the lag in ticks.
    ///
    /// Equally slow disks finish up to one fsync apart, so the time that the follower took is subtracted.
    pub fn tick(&mut self, last: u64, durable: u64, matched: u64) -> u32 {
        if std::mem::replace(&mut self.durable, durable) != durable {
            self.samples.retain(|(index, _)| *index > durable);
            self.behind_ticks = 0;
        }
        if last > self.samples.back().map_or(durable, |(index, _)| *index) && self.samples.len() < MAX_SAMPLES {
            self.samples.push_back((last, 0));
        }
        self.samples.iter_mut().filter(|(index, _)| *index > matched).for_each(|(_, ticks)| *ticks += 1);
        let Some((_, follower_ticks)) = self.samples.front().filter(|(index, _)| *index <= matched) else { return 0 };
        self.behind_ticks += 1;
        self.behind_ticks.saturating_sub(*follower_ticks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hung_wal_lags_only_behind_working_follower() {
        for (matched, expected) in [(5, 30), (4, 0)] {
            let mut lag = WalLag::default();
            assert_eq!((0..30).map(|_| lag.tick(5, 4, matched)).max(), Some(expected));
            assert_eq!(lag.tick(5, 5, matched), 0);
        }
    }

    #[test]
    fn equally_slow_wals_do_not_lag() {
        // Each tick appends an entry. An fsync takes 50 ticks, and covers the entries before its start.
        let durable = |now: u64, phase: u64| ((now + phase) / 50 * 50).saturating_sub(50 + phase);
        for phase in 0..50 {
            let mut lag = WalLag::default();
            assert!((0..500).all(|now| lag.tick(now, durable(now, 0), durable(now, phase)) == 0), "{phase}");
        }
    }
}
