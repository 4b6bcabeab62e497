//! Compares a leader's WAL with that of its fastest follower.

use std::collections::VecDeque;

const MAX_SAMPLES: usize = 1024;
/// A minute with the default heartbeat interval.
const RECENT_TICKS: usize = 600;

#[derive(Default)]
pub struct WalLag {
    durable: u64,
    /// The log's last index at each tick until it is durable, with the ticks for which no follower had it.
    samples: VecDeque<(u64, u32)>,
    /// Ticks without progress since a follower has had the first sample.
    behind_ticks: u32,
    lag: u32,
    /// For each recent tick, the lag that an fsync has ended.
    recovered: VecDeque<u32>,
}

impl WalLag {
    /// Takes the leader's last and durable indexes, and the followers' highest match index. Returns the lag in ticks.
    ///
    /// Equally slow disks finish up to one fsync apart, so the time that the follower took is subtracted.
    pub fn tick(&mut self, last: u64, durable: u64, matched: u64) -> u32 {
        let has_synced = std::mem::replace(&mut self.durable, durable) != durable;
        self.recovered.push_front(if has_synced { self.lag } else { 0 });
        self.recovered.truncate(RECENT_TICKS);
        if has_synced {
            self.samples.retain(|(index, _)| *index > durable);
            self.behind_ticks = 0;
        }
        if last > self.samples.back().map_or(durable, |(index, _)| *index) && self.samples.len() < MAX_SAMPLES {
            self.samples.push_back((last, 0));
        }
        self.samples.iter_mut().filter(|(index, _)| *index > matched).for_each(|(_, ticks)| *ticks += 1);
        let replicated = self.samples.front().filter(|(index, _)| *index <= matched);
        self.behind_ticks += u32::from(replicated.is_some());
        self.lag = replicated.map_or(0, |(_, follower_ticks)| self.behind_ticks.saturating_sub(*follower_ticks));
        self.lag
    }

    pub fn forget_recoveries(&mut self) {
        self.recovered.clear();
    }

    /// Returns the highest lag that a recent fsync has ended.
    pub fn recovered(&self) -> u32 {
        self.recovered.iter().copied().max().unwrap_or_default()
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
    fn lag_counts_as_recovered_for_limited_time_after_its_fsync() {
        let mut lag = WalLag::default();
        for (ticks, durable, expected) in [(11, 4, 0), (RECENT_TICKS, 5, 11), (1, 5, 0)] {
            for _ in 0..ticks {
                lag.tick(5, durable, 5);
                assert_eq!(lag.recovered(), expected);
            }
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
