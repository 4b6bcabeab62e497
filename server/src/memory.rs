//! Returns freed memory from the allocators to the system. Rust code uses mimalloc, and RocksDB the allocator of the C
//! library.

use std::time::Duration;
use std::{io, thread};

use quorate_machine::background;

/// Interval between background purges of freed memory. Shorter than mimalloc's one-second purge delay, after which a
/// request thread would do the purge itself and stall for milliseconds.
const PURGE_INTERVAL: Duration = Duration::from_millis(500);

/// Sets glibc's mmap threshold, so that freed blocks of at least `bytes` go back to the OS. By default, the threshold
/// grows dynamically up to 32 MiB. Call this before other threads start.
pub fn set_mmap_threshold(bytes: usize) {
    #[cfg(target_env = "gnu")]
    {
        let bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
        // SAFETY: the calls only set numbers, and no other thread is running yet. If they fail, the process needs more
        // memory.
        unsafe {
            libc::mallopt(libc::M_MMAP_THRESHOLD, bytes);
            // Set the trim threshold to twice the mmap threshold, as glibc does when it tunes them itself. Otherwise it
            // would shrink the heap in many small steps.
            libc::mallopt(libc::M_TRIM_THRESHOLD, bytes.saturating_mul(2));
        }
    }
    #[cfg(not(target_env = "gnu"))]
    let _ = bytes;
}

/// Starts a low-priority thread that periodically returns mimalloc's free memory to the OS.
pub fn spawn_purge_thread() -> io::Result<()> {
    background::spawn("memory", || {
        loop {
            thread::park_timeout(PURGE_INTERVAL);
            purge();
        }
    })
}

/// Returns mimalloc's free memory to the OS.
pub fn purge() {
    // mimalloc would return at once while another thread is purging.
    static RUNNING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _running = RUNNING.lock();
    // SAFETY: `mi_collect` may be called from any thread at any time, even if mimalloc isn't the global allocator.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

/// Returns the C library's free memory to the OS. Each of its arenas would otherwise keep its peak of cached blocks.
///
/// This locks the arenas, so it must not run at low priority.
pub fn trim() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` is thread-safe, and releases only free pages.
    unsafe {
        libc::malloc_trim(0);
    }
}
