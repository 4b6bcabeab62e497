//! A load generator: sends puts from concurrent clients and measures throughput and latency.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use indicatif::ProgressBar;
use quorate_client::globals::Globals;
use quorate_client::{Client, Error};
use quorate_proto::etcdserverpb::PutRequest;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep};

/// Effectively no timeout, so that slow puts are measured instead of cancelled.
const UNBOUNDED_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);
/// Interval at which new puts are started.
const TICK_INTERVAL: Duration = Duration::from_millis(1);
/// The rate limiter's burst size, as a duration. Puts that fall further behind schedule are skipped.
const BURST_WINDOW: Duration = Duration::from_millis(10);

/// The key prefix and sizes of the generated puts.
#[derive(Clone, Copy, Debug)]
pub(super) struct PutSpec<'a> {
    pub prefix: &'a str,
    /// Length of a key without the prefix.
    pub key_bytes: usize,
    pub value_bytes: usize,
}

impl PutSpec<'_> {
    fn put(&self) -> PutRequest {
        let mut key = self.prefix.as_bytes().to_vec();
        key.extend_from_slice(&rand::random::<u64>().to_be_bytes());
        key.resize(self.prefix.len() + self.key_bytes, 0);
        PutRequest { key: key.into(), value: vec![0; self.value_bytes].into(), ..PutRequest::default() }
    }
}

/// Throughput, latency and error statistics of a load run.
#[derive(Clone, Debug, Default)]
pub(super) struct LoadStats {
    /// Number of successful puts. The latency statistics cover only these.
    pub puts: u64,
    pub mean_s: f64,
    /// Sum of the squared deviations from the mean.
    pub deviations: f64,
    pub slowest_s: f64,
    /// Number of failed puts by error message.
    pub errors: BTreeMap<String, u64>,
    pub elapsed: Duration,
}

impl LoadStats {
    fn add(&mut self, latency: Duration) {
        let latency_s = latency.as_secs_f64();
        self.puts += 1;
        // Welford's algorithm, which doesn't need the earlier latencies.
        let distance = latency_s - self.mean_s;
        self.mean_s += distance / self.puts as f64;
        self.deviations += distance * (latency_s - self.mean_s);
        self.slowest_s = self.slowest_s.max(latency_s);
    }

    pub(super) fn puts_per_second(&self) -> f64 {
        self.puts as f64 / self.elapsed.as_secs_f64()
    }

    /// Returns NaN if there were no successful puts.
    pub(super) fn standard_deviation_s(&self) -> f64 {
        (self.deviations / self.puts as f64).sqrt()
    }
}

pub(super) async fn open_clients(globals: &Globals, count: usize) -> Result<Vec<Client>, Error> {
    let mut clients = Vec::with_capacity(count);
    for _ in 0..count {
        clients.push(Client::open(globals).await?);
    }
    Ok(clients)
}

/// Runs the load test and returns its statistics. `supply` sets the pace: each message that it sends on the channel
/// makes one client do one put. The test ends when `supply` drops the sender.
pub(super) async fn run(
    mut clients: Vec<Client>,
    spec: PutSpec<'_>,
    supply: impl AsyncFnOnce(mpsc::Sender<()>),
    progress: &ProgressBar,
) -> LoadStats {
    let (sender, permits) = mpsc::channel(clients.len().max(1));
    let permits = Mutex::new(permits);
    let stats = RefCell::new(LoadStats::default());
    let start = Instant::now();
    let workers = join_all(clients.iter_mut().map(|client| run_worker(client, spec, &permits, &stats, progress)));
    tokio::join!(supply(sender), workers);
    LoadStats { elapsed: start.elapsed(), ..stats.into_inner() }
}

async fn run_worker(
    client: &mut Client,
    spec: PutSpec<'_>,
    permits: &Mutex<mpsc::Receiver<()>>,
    stats: &RefCell<LoadStats>,
    progress: &ProgressBar,
) {
    loop {
        let permit = permits.lock().await.recv().await;
        if permit.is_none() {
            return;
        }
        let start = Instant::now();
        let result = client.call_until(spec.put(), start + UNBOUNDED_TIMEOUT).await;
        let latency = start.elapsed();
        let mut stats = stats.borrow_mut();
        match result {
            Ok(_) => stats.add(latency),
            Err(error) => *stats.errors.entry(error.to_string()).or_default() += 1,
        }
        progress.inc(1);
    }
}

/// Emits permits at a constant rate until the deadline.
pub(super) async fn pace(permits: mpsc::Sender<()>, per_second: u32, deadline: Instant) {
    let mut pace = RateLimiter::new(per_second);
    let mut due = 1;
    let mut last = Instant::now();
    while Instant::now() < deadline {
        for _ in 0..due {
            if permits.send(()).await.is_err() {
                return;
            }
        }
        sleep(TICK_INTERVAL).await;
        let now = Instant::now();
        due = pace.due_after(now - last);
        last = now;
    }
}

/// A token bucket that computes how many puts are due.
struct RateLimiter {
    per_second: f64,
    /// The fractional token carried over to the next tick.
    due: f64,
}

impl RateLimiter {
    fn new(per_second: u32) -> Self {
        Self { per_second: f64::from(per_second), due: 0.0 }
    }

    fn due_after(&mut self, elapsed: Duration) -> u32 {
        let due_max = (self.per_second * BURST_WINDOW.as_secs_f64()).max(1.0);
        let due = (self.due + self.per_second * elapsed.as_secs_f64()).min(due_max);
        self.due = due.fract();
        due as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stats_report_throughput_max_latency_and_stddev() {
        let mut stats = LoadStats { elapsed: Duration::from_secs(2), ..LoadStats::default() };
        for latency_ms in [10, 20, 60] {
            stats.add(Duration::from_millis(latency_ms));
        }
        assert!((stats.puts_per_second() - 1.5).abs() < 1e-9);
        assert!((stats.slowest_s - 0.06).abs() < 1e-9);
        assert!((stats.standard_deviation_s() - 0.021_602_469).abs() < 1e-6);
    }

    #[test]
    fn generated_keys_are_unique_and_have_requested_length() {
        let spec = PutSpec { prefix: "p/", key_bytes: 32, value_bytes: 3 };
        let (one, other) = (spec.put(), spec.put());
        assert_eq!((one.key.len(), one.value.len()), (34, 3));
        assert!(one.key.starts_with(b"p/"));
        assert_ne!(one.key, other.key);
    }

    #[test]
    fn rate_limiter_holds_rate_and_caps_burst_after_stall() {
        let mut pace = RateLimiter::new(150);
        let steps: u32 = (0..2000).map(|_| pace.due_after(TICK_INTERVAL)).sum();
        assert!((299..=300).contains(&steps), "{steps}");
        assert_eq!(pace.due_after(Duration::from_secs(60)), 1);
        assert_eq!(RateLimiter::new(8000).due_after(Duration::from_secs(60)), 80);
    }

    #[tokio::test]
    async fn no_put_is_scheduled_after_deadline() {
        let (sender, mut permits) = mpsc::channel(1);
        pace(sender, 150, Instant::now()).await;
        assert!(permits.recv().await.is_none());
    }
}
