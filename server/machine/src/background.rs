//! Threads for long-running work. Threads that serve clients have priority over them.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, oneshot};

use super::threads;

/// Niceness of background threads. Threads that serve clients have the niceness of the process, usually 0.
const NICENESS: i32 = 10;
/// Limits the number of background threads, to the same number as tokio's limit for blocking work. Further work waits for a permit.
static PLACES: Semaphore = Semaphore::const_new(512);

/// Runs `work` on a thread of its own. Returns its result, or an error if it panicked.
pub async fn run<T: Send + 'static>(name: &'static str, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (result, done) = oneshot::channel();
    start(name, move || {
        // The caller may have stopped waiting for the result.
        let _ = result.send(work());
    })
    .await?;
    done.await.map_err(|_| io::Error::other(format!("the thread {name} has panicked")))
}

/// Starts `work` on a thread of its own, without waiting for its end.
pub async fn start(name: &'static str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    if threads::is_simulated() {
        drop(threads::spawn_blocking(work));
        return Ok(());
    }
    let place = PLACES.acquire().await.map_err(io::Error::other)?;
    spawn(name, move || {
        let _place = place;
        work();
    })
}

/// Starts a thread that doesn't count towards the limit. Meant for threads that live as long as the object that starts them.
pub fn spawn(name: &'static str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let yielding = move || {
        if let Err(error) = give_way() {
            tracing::debug!(%error, name, "the thread keeps the usual priority");
        }
        work();
    };
    thread::Builder::new().name(name.to_owned()).spawn(yielding).map(drop)
}

/// Longest time that a background thread runs without yielding. Otherwise, the kernel could delay a thread that serves
/// a new request for several times as long.
const SLICE: Duration = Duration::from_millis(1);

/// Timer that yields the CPU regularly during long work.
pub struct Slices(Instant);

impl Slices {
    pub fn begin() -> Self {
        Self(Instant::now())
    }

    /// Yields if the thread has run for [`SLICE`] since it last yielded. Call it after each part of the work, however small.
    pub fn part_done(&mut self) {
        if self.0.elapsed() >= SLICE {
            thread::yield_now();
            self.0 = Instant::now();
        }
    }
}

/// Length of the slices that [`be_interruptible`] asks for. The kernel's usual ones have up to 3 ms.
const LONG_SLICE: Duration = Duration::from_millis(5);

/// Lets threads with the usual time slices interrupt this one as soon as they have work. They would otherwise wait for the end of its slice.
/// This thread still gets its share of the CPU. Meant for long work that can't call [`Slices::part_done`].
///
/// Linux does this since release 6.12. Earlier releases ignore the request.
pub fn be_interruptible() {
    if !threads::is_simulated()
        && let Err(error) = take_long_slices()
    {
        tracing::debug!(%error, "the thread keeps the usual time slices");
    }
}

fn take_long_slices() -> io::Result<()> {
    let wanted = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: 0,
        sched_flags: libc::SCHED_FLAG_KEEP_POLICY as u64,
        sched_nice: rustix::process::getpriority_process(Some(rustix::thread::gettid()))?,
        sched_priority: 0,
        sched_runtime: LONG_SLICE.as_nanos() as u64,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel only reads the structure, which begins with its size. It concerns only the current thread.
    let result = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const wanted, 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Lowers the priority of the current thread, unless that of the process is low enough already.
fn give_way() -> rustix::io::Result<()> {
    let own = Some(rustix::thread::gettid());
    match rustix::process::getpriority_process(own)? {
        now if now < NICENESS => rustix::process::setpriority_process(own, NICENESS),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_work_yields_and_its_caller_does_not() {
        let nice = || rustix::process::getpriority_process(Some(rustix::thread::gettid())).unwrap();
        let before = nice();
        let (inside, others) = (run("yields", nice).await.unwrap(), nice());
        assert_eq!((inside, others), (before.max(NICENESS), before));
    }

    #[tokio::test]
    async fn only_the_thread_that_asks_for_it_gets_long_slices() {
        let slice_nanos = || {
            // SAFETY: all fields are numbers.
            let mut found: libc::sched_attr = unsafe { std::mem::zeroed() };
            let size = size_of::<libc::sched_attr>();
            // SAFETY: the kernel writes at most `size` bytes.
            let result = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut found, size, 0) };
            assert_eq!(result, 0, "{}", io::Error::last_os_error());
            found.sched_runtime
        };
        let inside = run("interruptible", move || {
            take_long_slices().unwrap();
            slice_nanos()
        });
        // Kernels that don't know slices of different lengths report 0.
        let long_nanos = LONG_SLICE.as_nanos() as u64;
        assert!([0, long_nanos].contains(&inside.await.unwrap()));
        assert_ne!(slice_nanos(), long_nanos);
    }

    #[tokio::test]
    async fn a_panic_is_an_error_and_no_hang() {
        assert!(run::<()>("panics", || panic!("on purpose")).await.is_err());
    }
}
