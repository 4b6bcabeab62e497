//! Development builds check that nothing delays the async runtime, whose main thread sends the heartbeats.

use std::backtrace::Backtrace;
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;

use super::cpu_clock::CpuClock;

/// Interval of the timer whose delay is measured, like that of the heartbeats.
const TIMER_INTERVAL: Duration = Duration::from_millis(100);
/// A quarter of the default election timeout.
const MAX_TIMER_DELAY: Duration = Duration::from_millis(250);

/// The number of live [`RuntimeChecks`].
static ENABLED: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static IS_RUNTIME_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Subjects a runtime's workers to the checks, and this thread, which will call `block_on`.
pub(super) fn mark_runtime_threads(builder: &mut tokio::runtime::Builder) {
    if cfg!(debug_assertions) {
        IS_RUNTIME_THREAD.set(true);
        // Unlike `on_thread_start`, this doesn't run on blocking threads.
        builder.on_thread_park(|| IS_RUNTIME_THREAD.set(true));
    }
}

/// Announces disk I/O, or a wait for a lock that is held during disk I/O. Panics on a runtime thread while
/// [`RuntimeChecks`] are enabled, however fast the disk is.
#[inline]
#[track_caller]
pub fn debug_assert_may_block() {
    debug_assert!(
        !IS_RUNTIME_THREAD.get() || ENABLED.load(Ordering::Relaxed) == 0,
        "a runtime thread may wait for the disk; use `threads::spawn_blocking`\n{}",
        Backtrace::force_capture()
    );
}

/// Enables the checks until it is dropped. A member may block while it opens or closes its data.
pub struct RuntimeChecks(JoinHandle<()>);

impl RuntimeChecks {
    /// Returns `None` in release builds.
    pub fn enable() -> Option<Self> {
        cfg!(debug_assertions).then(|| {
            ENABLED.fetch_add(1, Ordering::Relaxed);
            Self(tokio::spawn(log_long_computations()))
        })
    }
}

impl Drop for RuntimeChecks {
    fn drop(&mut self) {
        ENABLED.fetch_sub(1, Ordering::Relaxed);
        self.0.abort();
    }
}

async fn log_long_computations() {
    let Ok(clock) = CpuClock::of_current_thread() else { return };
    loop {
        let delay = timer_delay(clock).await;
        if delay > MAX_TIMER_DELAY {
            tracing::warn!(?delay, "a long computation delayed the async runtime");
        }
    }
}

/// Returns a lower bound of the CPU time that the main thread used while a timer was due. Other processes add nothing.
async fn timer_delay(clock: CpuClock) -> Duration {
    let before = clock.read();
    tokio::time::sleep(TIMER_INTERVAL).await;
    clock.read().saturating_sub(before + TIMER_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, RealDisk};

    #[test]
    fn disk_io_panics_only_on_runtime_thread_while_checks_are_enabled() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        mark_runtime_threads(&mut builder);
        builder.enable_time().build().unwrap().block_on(async {
            let io = || RealDisk::default().exists(".".as_ref());
            let checks = RuntimeChecks::enable();
            assert_eq!(std::panic::catch_unwind(io).is_err(), cfg!(debug_assertions));
            assert!(crate::threads::spawn_blocking(io).await.unwrap());
            drop(checks);
            assert!(io());
        });
    }

    #[tokio::test]
    async fn timer_delay_counts_only_cpu_time() {
        let clock = CpuClock::of_current_thread().unwrap();
        let pause = async { std::thread::park_timeout(2 * TIMER_INTERVAL) };
        assert_eq!(tokio::join!(biased; timer_delay(clock), pause).0, Duration::ZERO);
        let compute = async {
            let end = clock.read() + 2 * TIMER_INTERVAL;
            while clock.read() < end {}
        };
        assert!(tokio::join!(biased; timer_delay(clock), compute).0 >= TIMER_INTERVAL);
    }
}
