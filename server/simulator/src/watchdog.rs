//! Detects a livelock or deadlock of the simulation thread.
//!
//! It measures the thread's CPU time. A limit on elapsed time would fail correct simulations on a busy machine.

use std::os::unix::thread::JoinHandleExt;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

pub struct Watchdog {
    pub cpu_limit: Duration,
    /// Time between checks. A thread that uses no CPU time between two checks counts as deadlocked.
    pub interval: Duration,
}

impl Watchdog {
    /// Runs `simulate` on a new thread. A hung thread is left behind, and ends with the process.
    pub fn run<T: Send + 'static>(&self, simulate: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
        let (done, result) = sync_channel(1);
        // The send fails only if the watchdog has given up.
        let thread = thread::Builder::new().name("simulation".to_owned()).spawn(move || _ = done.send(simulate()));
        let thread = thread.map_err(|error| format!("the thread can't be started: {error}"))?;
        let mut used_before = None;
        loop {
            match result.recv_timeout(self.interval) {
                Ok(output) => return Ok(output),
                Err(RecvTimeoutError::Disconnected) => return Err("the simulation panicked".to_owned()),
                Err(RecvTimeoutError::Timeout) => {}
            }
            let Some(used) = cpu_time(&thread) else { continue };
            self.check(used_before.replace(used), used)?;
        }
    }

    fn check(&self, used_before: Option<Duration>, used: Duration) -> Result<(), String> {
        if used > self.cpu_limit {
            Err(format!("livelock: the simulation has used more than {:?} of CPU time", self.cpu_limit))
        } else if used_before == Some(used) {
            Err(format!("deadlock: the simulation has used no CPU time for {:?}", self.interval))
        } else {
            Ok(())
        }
    }
}

/// Returns `None` if the thread has exited.
fn cpu_time(thread: &JoinHandle<()>) -> Option<Duration> {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: the handle keeps the thread's ID valid, and both pointers are valid for writing.
    let is_read = unsafe {
        libc::pthread_getcpuclockid(thread.as_pthread_t(), &mut clock) == 0
            && libc::clock_gettime(clock, &mut time) == 0
    };
    is_read.then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WATCHDOG: Watchdog = Watchdog { cpu_limit: Duration::from_secs(10), interval: Duration::from_millis(5) };

    #[test]
    fn slow_thread_is_reported_as_livelock_only_above_cpu_limit() {
        let (limit, tick) = (WATCHDOG.cpu_limit, Duration::from_nanos(1));
        assert_eq!(WATCHDOG.check(Some(limit - tick), limit), Ok(()));
        assert!(WATCHDOG.check(Some(limit), limit + tick).unwrap_err().starts_with("livelock"));
    }

    #[test]
    fn blocked_thread_is_reported_as_deadlock() {
        let (_sender, never) = sync_channel::<()>(0);
        assert!(WATCHDOG.run(move || never.recv()).unwrap_err().starts_with("deadlock"));
    }
}
