//! Ends a read before its response exhausts the member's memory.
//!
//! Clients retry a read whose member has died, so one command would stop all members in turn.

use std::cell::Cell;

use crate::error::Error;
use crate::options::Options;

/// Growth of a read between two checks. Smaller reads are never refused.
pub(super) const CHECK_INTERVAL_BYTES: usize = 4 << 20;
/// A read leaves as much memory to the rest of the member as it has taken, up to this.
const MAX_RESERVE_BYTES: usize = 64 << 20;

/// The memory that one read has taken.
pub(crate) struct ReadMemory {
    is_free: fn(usize) -> bool,
    release: fn(),
    taken_bytes: Cell<usize>,
    is_refused: Cell<bool>,
}

impl ReadMemory {
    pub(crate) fn new(options: &Options) -> Self {
        let (is_free, release) = (options.is_memory_free, options.release_memory);
        Self { is_free, release, taken_bytes: Cell::new(0), is_refused: Cell::new(false) }
    }

    /// Ends the read. If it was refused, it must have dropped its rows.
    pub(crate) fn reset(&self) {
        self.taken_bytes.set(0);
        // The allocators would keep the rows' memory for up to a second, and leave only the reserve to other requests.
        if self.is_refused.take() {
            (self.release)();
        }
    }

    /// Counts `bytes` that the read is about to allocate.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), Error> {
        self.take(bytes, bytes)
    }

    /// Counts `bytes` more. The read will soon allocate `upcoming_bytes` at once.
    pub(super) fn take(&self, bytes: usize, upcoming_bytes: usize) -> Result<(), Error> {
        let taken_bytes = self.taken_bytes.get() + bytes;
        let is_due = self.taken_bytes.replace(taken_bytes) / CHECK_INTERVAL_BYTES < taken_bytes / CHECK_INTERVAL_BYTES;
        if is_due && !(self.is_free)(upcoming_bytes + taken_bytes.min(MAX_RESERVE_BYTES)) {
            self.is_refused.set(true);
            return Err(Error::NoMemory);
        }
        Ok(())
    }
}

impl Drop for ReadMemory {
    fn drop(&mut self) {
        self.reset();
    }
}
