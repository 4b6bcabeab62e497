//! Low-priority threads for long-running work, so that it doesn't add latency to client requests.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, oneshot};

use super::threads;

/// Niceness of background threads. Threads that serve clients have the niceness of the process, usually 0.
const NICENESS: i32 = 10;
/// Caps the number of background threads at the size of tokio's blocking pool. Further work waits for a permit.
static THREAD_PERMITS: Semaphore = Semaphore::const_new(512);

/// Runs `work` on a new low-priority thread. Returns its result, or an error if it panicked.
pub async fn run<T: Send + 'static>(name: &'static str, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (result, done) = oneshot::channel();
    start(name, move || {
        // The caller may have stopped waiting for the result.
        let _ = result.send(work());
    })
    .await?;
    done.await.map_err(|_| io::Error::other(format!("the thread {name} has panicked")))
}

/// Starts `work` on a new low-priority thread and detaches it.
pub async fn start(name: &'static str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    if threads::is_simulated() {
        drop(threads::spawn_blocking(work));
        return Ok(());
    }
    let permit = THREAD_PERMITS.acquire().await.map_err(io::Error::other)?;
    spawn(name, move || {
        let _permit = permit;
        work();
    })
}

/// Spawns a low-priority thread without acquiring a permit. Meant for threads that live as long as their owner.
pub fn spawn(name: &'static str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let low_priority_work = move || {
        if let Err(error) = lower_priority() {
            tracing::debug!(%error, name, "cannot lower the thread's priority");
        }
        work();
    };
    thread::Builder::new().name(name.to_owned()).spawn(low_priority_work).map(drop)
}

/// Longest time that a background thread runs without yielding. Otherwise, the kernel could delay a thread that serves
/// a new request for several times as long.
const YIELD_INTERVAL: Duration = Duration::from_millis(1);

/// Timer that yields the CPU regularly during long work.
pub struct YieldTimer(Instant);

impl YieldTimer {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Yields the CPU if [`YIELD_INTERVAL`] has elapsed since the last yield. Call it after every unit of work, however
    /// small.
    pub fn maybe_yield(&mut self) {
        if self.0.elapsed() >= YIELD_INTERVAL {
            thread::yield_now();
            self.0 = Instant::now();
        }
    }
}

/// Scheduler time slice that [`set_preemptible`] requests. The kernel's default is at most 3 ms.
const LONG_TIME_SLICE: Duration = Duration::from_millis(5);

/// Lets other threads preempt this one as soon as they are runnable. Meant for long work that can't call
/// [`YieldTimer::maybe_yield`].
///
/// It requests a long time slice, because Linux runs threads with shorter slices first. This thread keeps its CPU
/// share. Kernels before Linux 6.12 ignore the request.
pub fn set_preemptible() {
    if !threads::is_simulated()
        && let Err(error) = set_long_time_slice()
    {
        tracing::debug!(%error, "cannot set the thread's time slice");
    }
}

fn set_long_time_slice() -> io::Result<()> {
    let attr = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: 0,
        sched_flags: libc::SCHED_FLAG_KEEP_POLICY as u64,
        sched_nice: rustix::process::getpriority_process(Some(rustix::thread::gettid()))?,
        sched_priority: 0,
        sched_runtime: LONG_TIME_SLICE.as_nanos() as u64,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel only reads the struct, whose first field is its size. The call affects only the current
    // thread.
    let result = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attr, 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Raises the current thread's niceness to [`NICENESS`], unless it is already at least that high.
fn lower_priority() -> rustix::io::Result<()> {
    let tid = Some(rustix::thread::gettid());
    match rustix::process::getpriority_process(tid)? {
        niceness if niceness < NICENESS => rustix::process::setpriority_process(tid, NICENESS),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn run_lowers_priority_of_worker_but_not_of_caller() {
        let nice = || rustix::process::getpriority_process(Some(rustix::thread::gettid())).unwrap();
        let before = nice();
        let (inside, others) = (run("yields", nice).await.unwrap(), nice());
        assert_eq!((inside, others), (before.max(NICENESS), before));
    }

    #[tokio::test]
    async fn long_time_slice_applies_only_to_requesting_thread() {
        let slice_nanos = || {
            // SAFETY: all fields are integers, for which zero is valid.
            let mut attr: libc::sched_attr = unsafe { std::mem::zeroed() };
            let size = size_of::<libc::sched_attr>();
            // SAFETY: the kernel writes at most `size` bytes.
            let result = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attr, size, 0) };
            assert_eq!(result, 0, "{}", io::Error::last_os_error());
            attr.sched_runtime
        };
        let inside = run("interruptible", move || {
            set_long_time_slice().unwrap();
            slice_nanos()
        });
        // Kernels without per-thread time slices report 0.
        let long_nanos = LONG_TIME_SLICE.as_nanos() as u64;
        assert!([0, long_nanos].contains(&inside.await.unwrap()));
        assert_ne!(slice_nanos(), long_nanos);
    }

    #[tokio::test]
    async fn run_returns_error_when_work_panics() {
        assert!(run::<()>("panics", || panic!("on purpose")).await.is_err());
    }
}
