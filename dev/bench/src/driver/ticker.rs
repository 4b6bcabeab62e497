//! A periodic timer with the kernel's resolution. Tokio's timers round up to a millisecond, which would add to the
//! latencies of an open loop and send its calls in bursts.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd};
use std::time::{Duration, Instant};

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub struct Ticker {
    timer: AsyncFd<OwnedFd>,
    period: Duration,
    next: Instant,
    /// Number of ticks that are due, but that [`Ticker::tick`] hasn't returned yet.
    backlog: u64,
}

impl Ticker {
    /// Starts the timer. The first tick is due at once.
    pub fn start(period: Duration) -> io::Result<Ticker> {
        // SAFETY: the call takes no pointers.
        let fd = unsafe { libc::timerfd_create(libc::CLOCK_MONOTONIC, libc::TFD_NONBLOCK | libc::TFD_CLOEXEC) };
        if fd < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor is open, and only the `AsyncFd` can close it.
        let timer = unsafe { AsyncFd::register_with_interest(OwnedFd::from_raw_fd(fd), Interest::READABLE) }?;
        let interval = libc::timespec { tv_sec: period.as_secs() as _, tv_nsec: period.subsec_nanos().into() };
        let schedule = libc::itimerspec { it_interval: interval, it_value: interval };
        let next = Instant::now();
        // SAFETY: `schedule` outlives the call, and the pointer for the old schedule may be null.
        if unsafe { libc::timerfd_settime(fd, 0, &schedule, std::ptr::null_mut()) } < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Ticker { timer, period, next, backlog: 1 })
    }

    /// Waits for the next tick, and returns when it was due. A caller that is late or drops the future loses no tick.
    pub async fn tick(&mut self) -> io::Result<Instant> {
        if self.backlog == 0 {
            let mut expirations = [0; 8];
            self.timer.async_io(Interest::READABLE, |timer| Ok(rustix::io::read(timer, &mut expirations[..])?)).await?;
            self.backlog = u64::from_ne_bytes(expirations);
        }
        self.backlog -= 1;
        let due = self.next;
        self.next += self.period;
        Ok(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ticks_are_evenly_spaced_and_never_early() {
        let period = Duration::from_micros(200);
        let mut ticker = Ticker::start(period).unwrap();
        let first = ticker.tick().await.unwrap();
        for number in 1..20 {
            assert_eq!(ticker.tick().await.unwrap(), first + period * number);
            assert!(first.elapsed() >= period * number);
        }
    }
}
