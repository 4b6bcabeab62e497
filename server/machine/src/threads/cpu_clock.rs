//! The CPU time of a thread.

use std::io;
use std::time::Duration;

/// The CPU clock of one thread. Any thread can read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CpuClock(libc::clockid_t);

impl CpuClock {
    pub fn of_current_thread() -> io::Result<Self> {
        let mut id = 0;
        // SAFETY: the thread exists, and the pointer refers to one `clockid_t`, which outlives the call.
        match unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut id) } {
            0 => Ok(Self(id)),
            error => Err(io::Error::from_raw_os_error(error)),
        }
    }

    /// Returns zero if the thread has exited.
    pub fn read(self) -> Duration {
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: the pointer refers to one `timespec`, which outlives the call. After a failure, it is still zero.
        unsafe { libc::clock_gettime(self.0, &raw mut time) };
        Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
    }
}
