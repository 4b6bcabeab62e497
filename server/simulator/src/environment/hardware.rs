//! A machine's hardware as a process observes it: clock drift, clock skew and disk stalls.
//!
//! Each machine's clock drifts by up to 5 percent, far more than real clocks do. No consistency or durability guarantee
//! depends on clocks, but the timing of elections and lease expiry does.
//!
//! A member rejects vote requests for 0.9 election timeouts after it last heard from its leader (the leader lease), and
//! campaigns after a full one. With 5 percent drift, the slowest voter's leader lease has expired when the fastest
//! member campaigns, because 1 / 1.05 > 0.9 / 0.95. With more drift, an election may need another round.
//!
//! Only the leader's clock measures the TTLs of client leases, so they may expire up to 5 percent early or late.

use std::cell::Cell;
use std::time::Duration;

use crate::Time;
use crate::environment::kernel;
use crate::random::Random;

/// Clock rates, in thousandths of the true rate.
const TRUE_RATE: u64 = 1000;
const MIN_RATE: u64 = 950;
const MAX_RATE: u64 = 1050;

/// Maximum duration of a blocking task, which a real member would run on another thread.
const MAX_BLOCKING_TASK_US: u64 = 3000;

thread_local! {
    static CURRENT: Cell<Hardware> = const { Cell::new(Hardware::DEFAULT) };
}

#[derive(Debug, Clone, Copy)]
pub struct Hardware {
    /// Clock rate, in thousandths of the true rate.
    clock_rate: u64,
    /// This machine's wall clock at the start of the simulation, as Unix time.
    pub wall: Duration,
    /// Whether the wall clock keeps running while the machine is powered off.
    has_battery: bool,
    has_power: bool,
    /// Time until which the store's disk I/O is stalled.
    pub stalled_until: Time,
    pub is_disk_full: bool,
}

impl Hardware {
    const DEFAULT: Self = Self {
        clock_rate: TRUE_RATE,
        wall: kernel::INITIAL_WALL_CLOCK,
        has_battery: true,
        has_power: true,
        stalled_until: Time::ZERO,
        is_disk_full: false,
    };

    pub fn new(random: &mut Random) -> Self {
        let clock_rate = MIN_RATE + random.below(MAX_RATE - MIN_RATE + 1);
        Self { clock_rate, has_battery: random.chance(75), ..Self::DEFAULT }
    }

    /// Runs `work` with this as the [`current`] hardware.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let before = CURRENT.replace(self);
        let result = work();
        CURRENT.set(before);
        result
    }

    /// Converts true time since the start of the simulation to this machine's clock.
    pub fn to_local_time(self, time: Time) -> Duration {
        scale(time, self.clock_rate, TRUE_RATE)
    }

    /// Converts a duration on this machine's clock to true time.
    pub fn to_true_time(self, time: Duration) -> Duration {
        scale(time, TRUE_RATE, self.clock_rate)
    }

    pub fn power_off(&mut self) {
        self.has_power = false;
    }

    /// Powers the machine on. Without a battery, the wall clock is reset to the same value at every boot.
    pub fn power_on(&mut self) {
        if !self.has_power && !self.has_battery {
            self.wall = kernel::INITIAL_WALL_CLOCK.saturating_sub(self.to_local_time(kernel::now()));
        }
        self.has_power = true;
    }
}

/// Returns the hardware of the machine whose code is running.
pub fn current() -> Hardware {
    CURRENT.get()
}

/// Returns the simulated duration of the next blocking task. Most such tasks do store I/O, so this includes any disk
/// stall.
pub fn blocking_task_duration() -> Duration {
    let own = current();
    let stalled = own.to_local_time(own.stalled_until.saturating_sub(kernel::now()));
    stalled + Duration::from_micros(1 + kernel::random() % MAX_BLOCKING_TASK_US)
}

/// Returns the true time that passes while the slowest clock measures `time`.
pub const fn on_slowest_clock(time: Duration) -> Duration {
    scale(time, TRUE_RATE, MIN_RATE)
}

/// Returns the true time that passes while the fastest clock measures `time`.
pub const fn on_fastest_clock(time: Duration) -> Duration {
    scale(time, TRUE_RATE, MAX_RATE)
}

/// Returns `time * factor / divisor`, rounded up to nanoseconds so that no timer fires early by its machine's clock.
const fn scale(time: Duration, factor: u64, divisor: u64) -> Duration {
    Duration::from_nanos((time.as_nanos() as u64 * factor).div_ceil(divisor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timer_accounts_for_clock_drift_and_never_fires_early() {
        let mut random = Random::new(1);
        for _ in 0..1000 {
            let hardware = Hardware::new(&mut random);
            let (now, pause) = (random.duration(Duration::ZERO, Duration::from_secs(60)), Duration::from_millis(250));
            let elapsed = |time: Duration| hardware.to_local_time(now + time) - hardware.to_local_time(now);
            assert!(elapsed(hardware.to_true_time(pause)) >= pause);
            assert!(elapsed(hardware.to_true_time(pause) - Duration::from_nanos(3)) < pause);
            assert!(
                hardware.to_true_time(pause) <= on_slowest_clock(pause)
                    && hardware.to_true_time(pause) >= on_fastest_clock(pause)
            );
        }
    }

    #[test]
    fn disk_stall_delays_blocking_tasks_only_on_its_machine() {
        let stalled = Hardware { stalled_until: Duration::from_secs(9), is_disk_full: true, ..Hardware::DEFAULT };
        assert!(stalled.run(|| current().is_disk_full && blocking_task_duration() >= Duration::from_secs(9)));
        assert!(!current().is_disk_full && blocking_task_duration() < Duration::from_secs(1));
    }
}
