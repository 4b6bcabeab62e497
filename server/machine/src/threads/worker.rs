//! A background thread that runs a job in steps and sleeps when idle.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;
use tokio::task;

use super::simulated::{is_simulated, simulate_latency};

/// What the worker does after a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextStep {
    /// Run another step after this pause.
    Pause(Duration),
    /// Sleep until [`Worker::wake`] is called.
    Wait,
}

/// Handle for the thread. Dropping it waits for the current step.
pub struct Worker(Executor);

enum Executor {
    Thread {
        signal: Arc<Signal>,
        thread: Option<JoinHandle<()>>,
    },
    /// In simulation, the worker is a task.
    Task {
        woken: Arc<Notify>,
        task: task::JoinHandle<()>,
    },
}

#[derive(Default)]
struct Signal {
    state: Mutex<Requests>,
    changed: Condvar,
}

#[derive(Default)]
struct Requests {
    work: bool,
    stop: bool,
}

impl Worker {
    /// Starts the thread. After each [`wake`](Self::wake), it calls `step` until that returns [`NextStep::Wait`].
    pub fn start(name: &'static str, step: impl FnMut() -> NextStep + Send + 'static) -> io::Result<Self> {
        if is_simulated() {
            let woken = Arc::new(Notify::new());
            let task = tokio::spawn(run_task(woken.clone(), step));
            return Ok(Self(Executor::Task { woken, task }));
        }
        let signal = Arc::new(Signal::default());
        let thread_signal = signal.clone();
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || run_thread(&thread_signal, step))?;
        Ok(Self(Executor::Thread { signal, thread: Some(thread) }))
    }

    /// Notifies the thread that there may be work.
    pub fn wake(&self) {
        match &self.0 {
            Executor::Thread { signal, .. } => {
                signal.state.lock().work = true;
                signal.changed.notify_one();
            }
            Executor::Task { woken, .. } => woken.notify_one(),
        }
    }

    /// Stops the thread. After this call, there are no more steps.
    pub fn stop(&mut self) {
        match &mut self.0 {
            Executor::Thread { signal, thread } => {
                signal.state.lock().stop = true;
                signal.changed.notify_one();
                if let Some(thread) = thread.take() {
                    // If the thread has panicked, the panic was already logged.
                    let _ = thread.join();
                }
            }
            Executor::Task { task, .. } => task.abort(),
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Signal {
    /// Waits for work. Returns false if the thread must stop.
    fn wait_for_work(&self) -> bool {
        let mut requests = self.state.lock();
        self.changed.wait_while(&mut requests, |requests| !requests.work && !requests.stop);
        requests.work = false;
        !requests.stop
    }

    /// Waits for the duration `pause`. Returns false if the thread must stop.
    fn pause(&self, pause: Duration) -> bool {
        let mut requests = self.state.lock();
        self.changed.wait_while_for(&mut requests, |requests| !requests.stop, pause);
        !requests.stop
    }
}

fn run_thread(signal: &Signal, mut step: impl FnMut() -> NextStep) {
    while signal.wait_for_work() {
        while let NextStep::Pause(pause) = step() {
            if !signal.pause(pause) {
                return;
            }
        }
    }
}

async fn run_task(woken: Arc<Notify>, mut step: impl FnMut() -> NextStep) {
    loop {
        woken.notified().await;
        loop {
            simulate_latency().await;
            match step() {
                NextStep::Pause(pause) => tokio::time::sleep(pause).await,
                NextStep::Wait => break,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn worker_steps_until_idle_and_stops_on_drop() {
        let (done, steps) = mpsc::sync_channel(10);
        let mut number = 0;
        let worker = Worker::start("steps", move || {
            number += 1;
            let _ = done.send(number);
            if number % 3 == 0 { NextStep::Wait } else { NextStep::Pause(Duration::from_micros(1)) }
        });
        let worker = worker.unwrap();
        for first in [1, 4] {
            worker.wake();
            let found: Vec<i32> = steps.iter().take(3).collect();
            assert_eq!(found, [first, first + 1, first + 2]);
        }
        drop(worker);
        assert!(steps.recv().is_err(), "the thread must have exited");
    }
}
