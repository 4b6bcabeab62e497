//! Makes the simulation thread deterministic by overriding libc's `clock_gettime`, `getrandom` and `epoll_wait`.
//!
//! The linker prefers these definitions to libc's, for std, tokio and every other crate. So no code can read real time
//! or entropy by mistake. On all other threads, the functions forward to the real system calls.
//!
//! Time advances only through [`set_time`]. A simulated machine never sleeps: when tokio would park until its next
//! timer, [`poll_idle`] returns that timer's deadline. Processes see time through the drifting clock of their
//! [`hardware`].

use std::cell::Cell;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use libc::{c_int, c_uint, c_void, clockid_t, epoll_event, size_t, ssize_t, timespec};

use crate::Time;
use crate::environment::hardware;
use crate::random::mix;

/// The monotonic clock at the start of a simulation. Not zero, because some code subtracts durations from the current
/// time.
const INITIAL_UPTIME: Duration = Duration::from_secs(86_400);
/// The wall clock at the start of a simulation, as Unix time.
pub const INITIAL_WALL_CLOCK: Duration = Duration::from_secs(1_700_000_000);

thread_local! {
    /// The simulated time. `None` on all threads but the simulation thread.
    static NOW: Cell<Option<Time>> = const { Cell::new(None) };
    static RANDOM: Cell<u64> = const { Cell::new(0) };
    /// Set when the current machine has nothing to do: the time of its next timer, if it has one.
    static IDLE: Cell<Option<Option<Time>>> = const { Cell::new(None) };
    /// Wakes the caller of [`poll_idle`].
    static IDLE_WAKER: Cell<Option<Waker>> = const { Cell::new(None) };
}

/// Switches this thread to simulated time, and to randomness derived from `seed`.
pub fn simulate(seed: u64) {
    RANDOM.set(seed);
    NOW.set(Some(Time::ZERO));
}

pub fn set_time(now: Time) {
    NOW.set(Some(now));
}

pub fn now() -> Time {
    NOW.get().unwrap_or_default()
}

/// Returns the next random number for the code under test.
pub fn random() -> u64 {
    let (state, number) = mix(RANDOM.get());
    RANDOM.set(state);
    number
}

/// Completes when the current machine has no runnable task. Returns the deadline of its next timer, if any.
pub fn poll_idle(context: &mut Context<'_>) -> Poll<Option<Time>> {
    match IDLE.take() {
        Some(next) => Poll::Ready(next),
        None => {
            IDLE_WAKER.set(Some(context.waker().clone()));
            Poll::Pending
        }
    }
}

/// Returns simulated time on the simulation thread, and real time elsewhere.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let Some(now) = NOW.get() else {
        // SAFETY: passes the caller's arguments on to the system call that this function wraps.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int };
    };
    let is_wall = matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE);
    let own = hardware::current();
    let now = own.to_local_time(now) + if is_wall { own.wall } else { INITIAL_UPTIME };
    // SAFETY: the caller passes a pointer that is valid for writing a `timespec`.
    unsafe { time.write(timespec { tv_sec: now.as_secs() as i64, tv_nsec: i64::from(now.subsec_nanos()) }) };
    0
}

/// Returns seeded bytes on the simulation thread, and real entropy elsewhere.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    if NOW.get().is_none() {
        // SAFETY: passes the caller's arguments on to the system call that this function wraps.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as ssize_t };
    }
    for at in 0..length {
        // SAFETY: the caller passes a buffer of this length.
        unsafe { buffer.cast::<u8>().add(at).write(random() as u8) };
    }
    length as ssize_t
}

/// On the simulation thread, records tokio's next timer instead of blocking.
#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(queue: c_int, events: *mut epoll_event, max_events: c_int, timeout_ms: c_int) -> c_int {
    let Some(now) = NOW.get() else {
        let no_mask: *const c_void = std::ptr::null();
        // SAFETY: passes the caller's arguments on to the system call that this function wraps. It reads no signal
        // mask.
        return unsafe {
            libc::syscall(libc::SYS_epoll_pwait, queue, events, max_events, timeout_ms, no_mask, 0_usize) as c_int
        };
    };
    // Never block: a simulated machine has no real file descriptors to wait for. A nonzero timeout means that tokio has
    // no runnable task, so report the machine as idle until its next timer.
    if timeout_ms != 0 {
        // A negative timeout means that there is no timer.
        let timeout = u64::try_from(timeout_ms).ok().map(Duration::from_millis);
        IDLE.set(Some(timeout.map(|timeout| now + hardware::current().to_true_time(timeout))));
        if let Some(waiting) = IDLE_WAKER.take() {
            waiting.wake();
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::thread;
    use std::time::{Instant, SystemTime, UNIX_EPOCH};

    use super::*;

    /// Returns the elapsed time, wall clock, `HashMap` order and random number that a simulated thread observes.
    fn observe(seed: u64) -> (Duration, Duration, Vec<u32>, u64) {
        let simulated = thread::spawn(move || {
            simulate(seed);
            let started_at = Instant::now();
            set_time(Duration::from_secs(7));
            let order = (0..20).map(|number| (number, ())).collect::<HashMap<u32, ()>>().into_keys().collect();
            (started_at.elapsed(), SystemTime::now().duration_since(UNIX_EPOCH).unwrap(), order, rand::random())
        });
        simulated.join().unwrap()
    }

    #[test]
    fn time_and_randomness_are_determined_by_seed() {
        let (elapsed, wall, order, number) = observe(1);
        assert_eq!((elapsed, wall), (Duration::from_secs(7), INITIAL_WALL_CLOCK + Duration::from_secs(7)));
        assert_eq!(observe(1), (elapsed, wall, order.clone(), number));
        let other = observe(2);
        assert!(other.2 != order && other.3 != number);
        assert!(
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap() > 2 * INITIAL_UPTIME + INITIAL_WALL_CLOCK,
            "this thread sees the real time"
        );
    }
}
