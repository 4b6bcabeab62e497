//! CPU profiles. A signal interrupts the process 100 times per second of CPU time, and its handler records the stack.

use std::time::Duration;

use pprof::{ProfilerGuard, ProfilerGuardBuilder};
use quorate_machine::background;
use tokio::sync::SemaphorePermit;

use super::message::{self, Stack};
use super::{Error, PROFILE_PERMIT, encode_gzipped, nanos};

/// Sampling frequency, the same as Go's.
const FREQUENCY_HZ: i32 = 100;
const PERIOD_NANOS: i64 = 1_000_000_000 / FREQUENCY_HZ as i64;
/// Number of frames above the interrupted function: the signal handler, and the signal trampoline.
const HANDLER_FRAMES: usize = 2;

struct ActiveProfile {
    // Must be before `_permit`. Fields are dropped in order, and this profiler must have stopped before another one
    // starts.
    profiler: ProfilerGuard<'static>,
    _permit: SemaphorePermit<'static>,
}

/// Records a CPU profile for the given time. Stops early if the future is dropped.
pub async fn cpu(duration: Duration) -> Result<Vec<u8>, Error> {
    let permit = PROFILE_PERMIT.try_acquire().map_err(|_| Error::InUse)?;
    let running = background::run("profile-start", move || start(permit)).await.map_err(Error::Thread)??;
    tokio::time::sleep(duration).await;
    background::run("profile", move || finish(&running.profiler, duration)).await.map_err(Error::Thread)?
}

fn start(permit: SemaphorePermit<'static>) -> Result<ActiveProfile, Error> {
    // Don't sample inside libgcc, because its unwinder isn't reentrant.
    let profiler = ProfilerGuardBuilder::default().frequency(FREQUENCY_HZ).blocklist(&["libgcc"]).build();
    Ok(ActiveProfile { profiler: profiler.map_err(Error::Start)?, _permit: permit })
}

fn finish(profiler: &ProfilerGuard<'_>, duration: Duration) -> Result<Vec<u8>, Error> {
    let handler = signal_handler();
    let samples = profiler.report().build_unresolved().map_err(Error::Read)?;
    let stacks = samples.data.iter().map(|(sample, count)| {
        let handled = sample.frames.iter().position(|frame| frame.symbol_address() as usize == handler);
        let interrupted = handled.map_or(0, |at| at + HANDLER_FRAMES);
        let instructions = sample.frames.iter().skip(interrupted).map(|frame| frame.ip() as usize).enumerate();
        // All but the first are return addresses. Subtract 1 to point into the call instruction.
        let addresses = instructions.map(|(at, address)| address.saturating_sub(usize::from(at > 0))).collect();
        Stack { addresses, value: *count as i64 * PERIOD_NANOS }
    });
    let mut profile = message::profile(stacks.collect(), ("cpu", "nanoseconds"), |_, _| true);
    (profile.duration_nanos, profile.period) = (nanos(duration), PERIOD_NANOS);
    encode_gzipped(&profile)
}

/// Returns the address of the current `SIGPROF` handler, which takes the samples. Returns 0 if no handler is set.
fn signal_handler() -> usize {
    // SAFETY: all zeroes is a valid value of this plain C structure.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    // SAFETY: the call sets no action. It writes the current one to a structure of the right type.
    unsafe { libc::sigaction(libc::SIGPROF, std::ptr::null(), &raw mut action) };
    action.sa_sigaction
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Function that must appear in the profile.
    #[inline(never)]
    fn spin_until_stopped(stop: &AtomicBool) -> u64 {
        let mut iterations = 0_u64;
        while !stop.load(Ordering::Relaxed) {
            iterations = std::hint::black_box(iterations.wrapping_add(1));
        }
        iterations
    }

    /// Both behaviours share one test, because a process can run only one profiler at a time.
    #[tokio::test]
    async fn cpu_profile_names_busy_function_and_rejects_concurrent_run() {
        let _guard = crate::profile::TEST_LOCK.lock().await;
        let stop = Arc::new(AtomicBool::new(false));
        let spinning = stop.clone();
        let thread = std::thread::spawn(move || spin_until_stopped(&spinning));

        let (first, second) = futures::future::join(cpu(Duration::from_secs(1)), cpu(Duration::from_secs(1))).await;
        let profile = first.unwrap();
        assert!(matches!(second, Err(Error::InUse)), "{second:?}");
        stop.store(true, Ordering::Relaxed);
        assert!(thread.join().unwrap() > 0);
        let mut message = Vec::new();
        flate2::read::MultiGzDecoder::new(profile.as_slice()).read_to_end(&mut message).unwrap();
        let has = |text: &str| message.windows(text.len()).any(|part| part == text.as_bytes());
        assert!(has("spin_until_stopped") && has("nanoseconds"));
        assert!(!has("perf_signal_handler"), "the profiler is in its own profile");
    }
}
