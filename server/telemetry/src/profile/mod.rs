//! Profiles of the running process, in the format of `go tool pprof`.

mod cpu;
mod heap;
mod message;

use std::time::Duration;

use prost::Message;
use tokio::sync::Semaphore;

pub use cpu::cpu;
pub use heap::{Profiled, heap};
use message::Profile;

use crate::gzip::gzip;

/// Allows only one CPU or heap profile at a time. Both profilers unwind stacks, which deadlocks if one unwind
/// interrupts another. The CPU profiling library's own "already running" check isn't enough, because the library
/// unwinds a stack before that check.
static PROFILE_PERMIT: Semaphore = Semaphore::const_new(1);
/// Lock for tests that take a profile, because tests run in parallel in one process.
#[cfg(test)]
static TEST_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Go's message, which tools show.
    #[error("cpu profiling already in use")]
    InUse,
    #[error("another profile is being taken")]
    Busy,
    #[error("the profiler can't start (it needs a writable directory for temporary files; set TMPDIR to one)")]
    Start(#[source] pprof::Error),
    #[error("the profiler has no result")]
    Read(#[source] pprof::Error),
    #[error("the profile can't be written")]
    Write(#[source] std::io::Error),
    #[error("failed to run the profiler's thread")]
    Thread(#[source] std::io::Error),
}

fn encode_gzipped(profile: &Profile) -> Result<Vec<u8>, Error> {
    gzip(&profile.encode_to_vec()).map_err(Error::Write)
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
