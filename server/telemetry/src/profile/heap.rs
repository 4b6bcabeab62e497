//! Heap profiles: memory that was allocated while the profile ran, and is still in use at its end.
//!
//! While a profile runs, the allocator records a stack for every [`PERIOD_BYTES`]. Memory of RocksDB isn't included,
//! because its C++ code doesn't use Rust's allocator.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::collections::HashMap;
use std::ffi::c_void;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_machine::background;
use tokio::sync::SemaphorePermit;

use super::message::{self, Stack};
use super::{Error, PROFILE_PERMIT, encode_gzipped, nanos};

/// Number of bytes that a thread allocates between two samples. Go's interval is eight times as long, because Go
/// samples all the time.
const PERIOD_BYTES: usize = 64 << 10;
/// Maximum number of frames recorded for a stack, starting with the innermost.
const MAX_FRAMES: usize = 128;

/// Wraps the allocator `A` with heap sampling.
pub struct Profiled<A>(pub A);

static IS_RUNNING: AtomicBool = AtomicBool::new(false);
static SAMPLES: LazyLock<Mutex<HashMap<usize, Stack>>> = LazyLock::new(Mutex::default);
/// Number of sampled allocations per hash bucket of addresses, like a counting Bloom filter. It keeps deallocation
/// fast: if the bucket's count is 0, the address wasn't sampled, and `SAMPLES` needn't be locked.
static SAMPLE_FILTER: [AtomicU8; 1 << 16] = [const { AtomicU8::new(0) }; 1 << 16];

thread_local! {
    /// Bytes allocated since the last sample. `None` while a sample is taken, because that allocates memory too.
    static UNSAMPLED_BYTES: Cell<Option<usize>> = const { Cell::new(Some(0)) };
}

/// Records a heap profile for the given time. Stops early if the future is dropped.
pub async fn heap(duration: Duration) -> Result<Vec<u8>, Error> {
    let running = ActiveProfile::start(PROFILE_PERMIT.try_acquire().map_err(|_| Error::Busy)?);
    tokio::time::sleep(duration).await;
    let stacks = running.finish();
    let written = background::run("profile", move || {
        let mut profile = message::profile(stacks, ("inuse_space", "bytes"), keep_frame);
        (profile.duration_nanos, profile.period) = (nanos(duration), PERIOD_BYTES as i64);
        encode_gzipped(&profile)
    });
    written.await.map_err(Error::Thread)?
}

/// Returns false for the standard library's functions, so that the profile shows their callers. The names of inlined
/// functions lack the module path, so the file is checked too.
fn keep_frame(function: &str, file: &str) -> bool {
    !file.starts_with("/rustc/") && !function.starts_with("alloc::")
}

struct ActiveProfile {
    _permit: SemaphorePermit<'static>,
}

impl ActiveProfile {
    fn start(permit: SemaphorePermit<'static>) -> Self {
        IS_RUNNING.store(true, Ordering::Relaxed);
        Self { _permit: permit }
    }

    fn finish(self) -> Vec<Stack> {
        IS_RUNNING.store(false, Ordering::Relaxed);
        std::mem::take(&mut *samples()).into_values().collect()
    }
}

impl Drop for ActiveProfile {
    fn drop(&mut self) {
        IS_RUNNING.store(false, Ordering::Relaxed);
        let mut samples = samples();
        samples.clear();
        SAMPLE_FILTER.iter().for_each(|count| count.store(0, Ordering::Relaxed));
    }
}

// SAFETY: the inner allocator manages all memory, and gets every call unchanged.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Profiled<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller guarantees what the inner allocator requires.
        let memory = unsafe { self.0.alloc(layout) };
        on_alloc(memory, layout.size());
        memory
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller guarantees what the inner allocator requires.
        let memory = unsafe { self.0.alloc_zeroed(layout) };
        on_alloc(memory, layout.size());
        memory
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // Drop the sample before freeing, because another thread may reuse the address right afterwards.
        on_free(memory);
        // SAFETY: the caller guarantees what the inner allocator requires.
        unsafe { self.0.dealloc(memory, layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        on_free(memory);
        // SAFETY: the caller guarantees what the inner allocator requires.
        let memory = unsafe { self.0.realloc(memory, layout, new_size) };
        on_alloc(memory, new_size);
        memory
    }
}

#[inline]
fn on_alloc(memory: *mut u8, bytes: usize) {
    if IS_RUNNING.load(Ordering::Relaxed) && !memory.is_null() {
        count(memory as usize, bytes);
    }
}

#[inline]
fn on_free(memory: *mut u8) {
    if IS_RUNNING.load(Ordering::Relaxed) && filter_slot(memory as usize).load(Ordering::Relaxed) > 0 {
        forget(memory as usize);
    }
}

fn samples() -> MutexGuard<'static, HashMap<usize, Stack>> {
    SAMPLES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn filter_slot(address: usize) -> &'static AtomicU8 {
    // Hash the address. Skip the low 3 bits, which alignment makes zero, and the high bits, which hardly vary.
    &SAMPLE_FILTER[(address >> 3 ^ address >> 19) % SAMPLE_FILTER.len()]
}

/// Runs `call`, unless this thread is exiting or is already inside the profiler, whose own allocations would recurse.
/// `call` receives the number of bytes that the thread has allocated since its last sample, and returns the new number.
fn non_reentrant(call: impl FnOnce(usize) -> usize) {
    let unsampled = UNSAMPLED_BYTES.try_with(Cell::take).ok().flatten();
    if let Some(unsampled) = unsampled {
        let left = call(unsampled);
        let _ = UNSAMPLED_BYTES.try_with(|cell| cell.set(Some(left)));
    }
}

#[cold]
#[inline(never)]
fn count(address: usize, bytes: usize) {
    non_reentrant(|unsampled| {
        let unsampled = unsampled.saturating_add(bytes);
        if unsampled < PERIOD_BYTES {
            return unsampled;
        }
        // The sample represents all bytes since the previous sample.
        let stack = Stack { addresses: callers(), value: i64::try_from(unsampled).unwrap_or(i64::MAX) };
        let mut samples = samples();
        // Check again, under the lock, that the profile is still running. A sample inserted after its end would leak
        // into the next profile.
        if IS_RUNNING.load(Ordering::Relaxed) && samples.insert(address, stack).is_none() {
            // A bucket's counter sticks at its maximum instead of wrapping to 0, which would mean "not sampled". This
            // only costs extra lookups when memory is freed.
            let _ =
                filter_slot(address).fetch_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_add(1));
        }
        0
    });
}

#[cold]
fn forget(address: usize) {
    non_reentrant(|unsampled| {
        let mut samples = samples();
        if samples.remove(&address).is_some() {
            let _ = filter_slot(address)
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |count| (count < u8::MAX).then(|| count - 1));
        }
        unsampled
    });
}

/// Returns the addresses of the calls that led to the allocator, innermost first. Skips the frame of [`count`] and that
/// of the allocator.
fn callers() -> Vec<usize> {
    let mut addresses = Vec::with_capacity(MAX_FRAMES);
    let mut own_frames = None;
    // SAFETY: the omitted lock protects only the lookup of function names on Windows, and this call looks up no names.
    unsafe {
        backtrace::trace_unsynchronized(|frame| {
            match own_frames {
                // Subtract 1 from the return address to point into the call instruction.
                Some(0) => addresses.push((frame.ip() as usize).saturating_sub(1)),
                Some(left) => own_frames = Some(left - 1),
                None if frame.symbol_address() == count as *mut c_void => own_frames = Some(1),
                None => {}
            }
            addresses.len() < MAX_FRAMES
        });
    }
    addresses
}

#[cfg(test)]
mod tests {
    use std::alloc::System;
    use std::hint::black_box;
    use std::io::Read;

    use super::*;

    #[global_allocator]
    static ALLOCATOR: Profiled<System> = Profiled(System);

    const BYTES: usize = 8 << 20;

    /// Allocates memory for the two functions below. Otherwise, the allocator could be inlined into them, and their
    /// names would be missing in the profile.
    #[inline(never)]
    fn kilobyte() -> Vec<u8> {
        black_box(vec![1; 1 << 10])
    }

    #[inline(never)]
    fn keeps_what_it_allocates() -> Vec<Vec<u8>> {
        // A tail call would take this function off the stack.
        black_box((0..BYTES >> 10).map(|_| kilobyte()).collect())
    }

    #[inline(never)]
    fn frees_what_it_allocates() -> usize {
        black_box((0..BYTES >> 10).map(|_| kilobyte().len()).sum())
    }

    #[tokio::test]
    async fn heap_profile_includes_only_live_allocations() {
        let _guard = crate::profile::TEST_LOCK.lock().await;
        let work = async {
            tokio::task::yield_now().await;
            (keeps_what_it_allocates(), frees_what_it_allocates())
        };
        let (profile, retained) = tokio::join!(heap(Duration::from_millis(200)), work);
        assert_eq!(retained.0.len(), BYTES >> 10);
        let mut message = Vec::new();
        flate2::read::MultiGzDecoder::new(profile.unwrap().as_slice()).read_to_end(&mut message).unwrap();
        let has = |text: &str| message.windows(text.len()).any(|part| part == text.as_bytes());
        assert!(has("keeps_what_it_allocates") && has("inuse_space"));
        assert!(!has("frees_what_it_allocates"), "freed memory is reported as in use");
        assert!(samples().is_empty());
    }

    #[tokio::test]
    async fn heap_samples_do_not_leak_into_next_profile() {
        let _guard = crate::profile::TEST_LOCK.lock().await;
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    while !is_over.load(Ordering::Relaxed) {
                        black_box(vec![1_u8; PERIOD_BYTES]);
                    }
                });
            }
            for _ in 0..1000 {
                let running = ActiveProfile::start(PROFILE_PERMIT.try_acquire().unwrap());
                while samples().is_empty() {
                    std::thread::yield_now();
                }
                drop(running);
            }
            is_over.store(true, Ordering::Relaxed);
        });
        assert!(samples().is_empty());
        assert!(SAMPLE_FILTER.iter().all(|count| count.load(Ordering::Relaxed) == 0));
    }
}
