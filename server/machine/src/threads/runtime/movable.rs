//! Tasks that move between the main thread and the workers.
//!
//! A task moves when it is next woken, so idle connections cost nothing. Its sockets and timers stay with the runtime
//! that created them, and wake it from there.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::load::{Place, Thresholds};
use crate::threads::cpu_clock::CpuClock;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

pub struct Scheduler {
    main: Handle,
    main_clock: CpuClock,
    workers: Handle,
    thresholds: Thresholds,
    created: Instant,
    /// Every poll reads these two, and only a decision writes them.
    uses_workers: AtomicBool,
    next_decision_ms: AtomicU64,
    window: Mutex<WindowStart>,
}

struct WindowStart {
    elapsed: Duration,
    busy: Duration,
}

impl Scheduler {
    /// The calling thread must run `main`. The scheduler is never freed, so tasks need no shared reference count.
    pub fn new(main: Handle, workers: Handle, thresholds: Thresholds) -> io::Result<&'static Self> {
        let main_clock = CpuClock::of_current_thread()?;
        Ok(Box::leak(Box::new(Self {
            window: Mutex::new(WindowStart { elapsed: Duration::ZERO, busy: main_clock.read() }),
            main,
            main_clock,
            workers,
            thresholds,
            created: Instant::now(),
            uses_workers: AtomicBool::new(false),
            next_decision_ms: AtomicU64::new(Place::Main.window().as_millis() as u64),
        })))
    }

    pub fn worker_count(&self) -> usize {
        self.workers.metrics().num_workers()
    }

    pub fn spawn(&'static self, task: Task) {
        let relay = Arc::new(Relay(Mutex::new(Waker::noop().clone())));
        self.spawn_at(self.place(), Relayed { task, waker: Waker::from(relay.clone()), relay });
    }

    fn spawn_at(&'static self, place: Place, task: Relayed) {
        let runtime = match place {
            Place::Main => &self.main,
            Place::Workers => &self.workers,
        };
        runtime.spawn(Movable { scheduler: self, place, task: Some(task), is_new: true });
    }

    fn place(&self) -> Place {
        if self.uses_workers.load(Ordering::Relaxed) { Place::Workers } else { Place::Main }
    }

    /// Returns the place, after a new decision if one is due. A timer for that would wake an idle member.
    fn current_place(&self) -> Place {
        let elapsed = self.created.elapsed();
        let is_due = || elapsed.as_millis() as u64 >= self.next_decision_ms.load(Ordering::Relaxed);
        if is_due()
            && let Some(mut window) = self.window.try_lock()
            && is_due()
        {
            let place = self.place();
            let busy = self.busy(place);
            let next =
                self.thresholds.next(place, busy.saturating_sub(window.busy), elapsed.saturating_sub(window.elapsed));
            *window = WindowStart { elapsed, busy: if next == place { busy } else { self.busy(next) } };
            self.next_decision_ms.store((elapsed + next.window()).as_millis() as u64, Ordering::Relaxed);
            self.uses_workers.store(next == Place::Workers, Ordering::Relaxed);
        }
        self.place()
    }

    /// Returns for how long the threads of `place` have worked so far.
    fn busy(&self, place: Place) -> Duration {
        match place {
            // CPU time, because more threads don't help a member that waits for a core.
            Place::Main => self.main_clock.read(),
            Place::Workers => {
                let metrics = self.workers.metrics();
                (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum()
            }
        }
    }
}

/// The tokio task that runs a [`Relayed`] in one place. To move it, it spawns a successor and ends.
struct Movable {
    scheduler: &'static Scheduler,
    place: Place,
    task: Option<Relayed>,
    is_new: bool,
}

/// A future with a waker that outlasts its moves. So it misses no wake-up, even if it registers a waker only once.
struct Relayed {
    task: Task,
    waker: Waker,
    relay: Arc<Relay>,
}

/// Has the waker of the current [`Movable`].
struct Relay(Mutex<Waker>);

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // A runtime that has stopped may drop the task here, whose destructors may wake it again.
        let waker = self.0.lock().clone();
        waker.wake();
    }
}

impl Future for Movable {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { scheduler, place, task, is_new } = &mut *self;
        let next = scheduler.current_place();
        if let Some(moving) = task.take_if(|_| next != *place) {
            scheduler.spawn_at(next, moving);
        }
        let Some(Relayed { task, waker, relay }) = task else { return Poll::Ready(()) };
        if std::mem::take(is_new) {
            relay.0.lock().clone_from(cx.waker());
        }
        task.as_mut().poll(&mut Context::from_waker(waker))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::thread::{self, ThreadId};

    use tokio::runtime::Builder;
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    fn with_scheduler(share: f64, gather: f64, test: impl AsyncFnOnce(&'static Scheduler)) {
        let main = Builder::new_current_thread().enable_time().build().unwrap();
        let workers = Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap();
        let scheduler = Scheduler::new(main.handle().clone(), workers.handle().clone(), Thresholds { share, gather });
        main.block_on(async { tokio::time::timeout(Duration::from_secs(60), test(scheduler.unwrap())).await.unwrap() });
    }

    /// Spawns a task that computes for the requested time. Returns a function that returns the thread that it used.
    fn server(scheduler: &'static Scheduler) -> impl AsyncFn(Duration) -> ThreadId {
        let (requests, mut received) = mpsc::channel::<(Duration, oneshot::Sender<ThreadId>)>(1);
        scheduler.spawn(Box::pin(async move {
            while let Some((work, response)) = received.recv().await {
                let end = Instant::now() + work;
                while Instant::now() < end {}
                response.send(thread::current().id()).unwrap();
            }
        }));
        async move |work| {
            let (response, responded) = oneshot::channel();
            requests.send((work, response)).await.unwrap();
            responded.await.unwrap()
        }
    }

    #[test]
    fn task_uses_workers_only_under_load() {
        with_scheduler(0.1, 0.1, async |scheduler| {
            let (main, call) = (thread::current().id(), server(scheduler));
            let light = async || {
                tokio::time::sleep(Duration::from_millis(50)).await;
                call(Duration::ZERO).await
            };
            for _ in 0..5 {
                assert_eq!(light().await, main);
            }
            while call(Duration::from_millis(5)).await == main {}
            while light().await != main {}
        });
    }

    #[test]
    fn waker_from_before_a_move_still_wakes_the_task() {
        with_scheduler(0.0, 0.0, async |scheduler| {
            let (polls, mut polled) = mpsc::channel(8);
            scheduler.spawn(Box::pin(poll_fn(move |cx| {
                polls.try_send((thread::current().id(), cx.waker().clone())).unwrap();
                Poll::Pending
            })));
            let (_, first) = polled.recv().await.unwrap();
            let mut polls_on_workers = 0;
            while polls_on_workers < 3 {
                first.wake_by_ref();
                polls_on_workers += usize::from(polled.recv().await.unwrap().0 != thread::current().id());
            }
        });
    }
}
