//! What a program notices of the machine on which it runs: its clocks and its disks.
//!
//! The clocks of each machine have a speed of their own, which is up to 5 percent wrong. Real clocks are much better. Nothing that the
//! members promise about data depends on a clock, so that holds at any speed. Two other promises depend on it:
//!
//! - **Elections.** A member refuses its vote for 0.9 election timeouts after it last heard from its leader, and stands for election after a
//!   whole one. With an error of at most 5 percent, even the fastest candidate finds that the slowest voter is free, because 1 / 1.05 is
//!   more than 0.9 / 0.95. With a larger error, an election may need another attempt.
//! - **Leases.** Only the leader measures their time. So by a right clock, a lease may end up to 5 percent too early or too late.

use std::cell::Cell;
use std::time::Duration;

use crate::Time;
use crate::environment::kernel;
use crate::random::Random;

/// Speeds of clocks, in thousandths of the right one.
const RIGHT: u64 = 1000;
const SLOWEST: u64 = 950;
const FASTEST: u64 = 1050;

/// Longest time for a piece of work that a real member would leave to another thread.
const EFFORT_US: u64 = 3000;

thread_local! {
    static CURRENT: Cell<Hardware> = const { Cell::new(Hardware::USUAL) };
}

#[derive(Debug, Clone, Copy)]
pub struct Hardware {
    /// Speed of the clocks, in thousandths of the right one.
    speed: u64,
    /// Time of day when the simulation began, according to this machine, as time since 1970.
    pub wall: Duration,
    /// Whether the machine keeps the time of day without power.
    has_battery: bool,
    has_power: bool,
    /// Time until which the store's disk finishes nothing.
    pub stalled_until: Time,
    pub is_disk_full: bool,
}

impl Hardware {
    const USUAL: Self = Self {
        speed: RIGHT,
        wall: kernel::WALL,
        has_battery: true,
        has_power: true,
        stalled_until: Time::ZERO,
        is_disk_full: false,
    };

    pub fn new(random: &mut Random) -> Self {
        let speed = SLOWEST + random.below(FASTEST - SLOWEST + 1);
        Self { speed, has_battery: random.chance(75), ..Self::USUAL }
    }

    /// Does `work` on this machine.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let before = CURRENT.replace(self);
        let result = work();
        CURRENT.set(before);
        result
    }

    /// Returns the time that the clocks show after `time`, counted from the beginning of the simulation.
    pub fn measure(self, time: Time) -> Duration {
        scale(time, self.speed, RIGHT)
    }

    /// Returns how long it takes until the clocks have gone on by `time`.
    pub fn wait(self, time: Duration) -> Duration {
        scale(time, RIGHT, self.speed)
    }

    pub fn turn_off(&mut self) {
        self.has_power = false;
    }

    /// Starts the machine, unless it runs. Without a battery, each start has the same time of day.
    pub fn turn_on(&mut self) {
        if !self.has_power && !self.has_battery {
            self.wall = kernel::WALL.saturating_sub(self.measure(kernel::now()));
        }
        self.has_power = true;
    }
}

/// Returns the machine on which the current code runs.
pub fn current() -> Hardware {
    CURRENT.get()
}

/// Returns how long the next piece of work takes that a real member would leave to another thread. Most of it waits for the store's disk.
pub fn effort() -> Duration {
    let own = current();
    let stalled = own.measure(own.stalled_until.saturating_sub(kernel::now()));
    stalled + Duration::from_micros(1 + kernel::random() % EFFORT_US)
}

/// Returns the longest time that passes while some machine measures `time`.
pub const fn longest(time: Duration) -> Duration {
    scale(time, RIGHT, SLOWEST)
}

/// Returns the shortest time that passes while some machine measures `time`.
pub const fn shortest(time: Duration) -> Duration {
    scale(time, RIGHT, FASTEST)
}

/// Returns `time * factor / divisor`, rounded up to nanoseconds. So no timer ends before its time by a machine's own clock.
const fn scale(time: Duration, factor: u64, divisor: u64) -> Duration {
    Duration::from_nanos((time.as_nanos() as u64 * factor).div_ceil(divisor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_ends_exactly_when_the_machines_clock_says_so() {
        let mut random = Random::new(1);
        for _ in 0..1000 {
            let hardware = Hardware::new(&mut random);
            let (now, pause) = (random.time(Duration::ZERO, Duration::from_secs(60)), Duration::from_millis(250));
            let passed = |time: Duration| hardware.measure(now + time) - hardware.measure(now);
            assert!(passed(hardware.wait(pause)) >= pause);
            assert!(passed(hardware.wait(pause) - Duration::from_nanos(3)) < pause);
            assert!(hardware.wait(pause) <= longest(pause) && hardware.wait(pause) >= shortest(pause));
        }
    }

    #[test]
    fn work_sees_its_own_machine_and_a_stalled_disk_holds_it_up() {
        let stalled = Hardware { stalled_until: Duration::from_secs(9), is_disk_full: true, ..Hardware::USUAL };
        assert!(stalled.run(|| current().is_disk_full && effort() >= Duration::from_secs(9)));
        assert!(!current().is_disk_full && effort() < Duration::from_secs(1));
    }
}
