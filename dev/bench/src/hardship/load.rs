//! Sends small writes to all members at a steady rate, and computes latencies and gaps.
//!
//! Each write is due at a fixed time, even if earlier writes haven't finished. A stalled cluster therefore gets as many
//! writes as a healthy one.

use std::cell::Cell;
use std::ops::Range;
use std::time::{Duration, Instant};

use etcd_client::Client;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_e2e::Error;
use quorate_e2e::member::connect;
use quorate_e2e::wait::{self, Check};

use crate::report::statistics::percentile;
use crate::report::table::{Metric, lower};

/// Interval between writes, over all clients.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout of a write, from its scheduled time. This is a typical timeout for etcd clients.
pub const DEADLINE: Duration = Duration::from_secs(5);
const CLIENTS: usize = 4;
/// Backoff after a write has failed on every member, so that retries add little load.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const KEYS: usize = 1000;
pub const VALUE_BYTES: usize = 100;
/// Number of successful writes before the fault, and the time limit for them.
const WARM_UP_WRITES: usize = 300;
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The share of requests that failed.
pub const fn failure_share(what: &str) -> Metric<'_> {
    lower(what, "%").tolerating(0.5)
}

pub const fn latency(what: &str) -> Metric<'_> {
    lower(what, "ms").tolerating(20.0)
}

/// A scheduled write. All times are relative to the creation of the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Write {
    pub due: Duration,
    /// Time of success, or `None` if the write didn't succeed before its deadline.
    pub succeeded: Option<Duration>,
}

/// Statistics of the writes in a time span.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct WriteStats {
    /// Longest time without a successful write.
    pub gap_ms: f64,
    /// Percentage of the due writes that succeeded.
    pub succeeded: f64,
    /// 99th percentile of latency, from when a write was due. A failed write counts as the full timeout.
    pub p99_ms: f64,
}

impl WriteStats {
    /// Returns the statistics of a time without a successful write.
    pub fn outage(time: Duration) -> WriteStats {
        WriteStats { gap_ms: millis(time), succeeded: 0.0, p99_ms: millis(DEADLINE) }
    }

    pub fn figures(self) -> [(Metric<'static>, f64); 3] {
        let WriteStats { gap_ms, succeeded, p99_ms } = self;
        [
            (lower("longest write gap", "ms").tolerating(100.0), gap_ms),
            (failure_share("failed writes"), 100.0 - succeeded),
            (latency("p99"), p99_ms),
        ]
    }

    pub fn from_writes(writes: &[Write], span: &Range<Duration>) -> WriteStats {
        let due: Vec<&Write> = writes.iter().filter(|write| span.contains(&write.due)).collect();
        let latencies: Vec<f64> =
            due.iter().map(|write| millis(write.succeeded.map_or(DEADLINE, |at| at - write.due))).collect();
        let succeeded = due.iter().filter(|write| write.succeeded.is_some()).count();
        WriteStats {
            gap_ms: millis(longest_gap(writes.iter().filter_map(|write| write.succeeded), span)),
            succeeded: 100.0 * succeeded as f64 / due.len() as f64,
            p99_ms: percentile(&latencies, 99),
        }
    }
}

/// Returns the longest interval within `span` in which no write succeeded. `times` are the times of the successful
/// writes.
fn longest_gap(times: impl Iterator<Item = Duration>, span: &Range<Duration>) -> Duration {
    let mut times: Vec<Duration> = times.filter(|time| span.contains(time)).chain([span.start, span.end]).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

pub fn millis(time: Duration) -> f64 {
    time.as_micros() as f64 / 1000.0
}

/// Clients that each have a connection to every member.
pub struct Load {
    started: Instant,
    clients: Vec<Vec<Client>>,
    succeeded: Cell<usize>,
}

impl Load {
    pub async fn connect(endpoints: &[String]) -> Result<Load, Error> {
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            let mut client = Vec::new();
            for endpoint in endpoints {
                client.push(connect(std::slice::from_ref(endpoint)).await?);
            }
            clients.push(client);
        }
        Ok(Load { started: Instant::now(), clients, succeeded: Cell::new(0) })
    }

    /// Writes until the future `until` completes. Returns its result and all writes.
    pub async fn run<T>(&self, until: impl Future<Output = T>) -> (T, Vec<Write>) {
        let mut writes = Vec::new();
        let mut in_flight = FuturesUnordered::new();
        tokio::pin!(until);
        let mut due = self.elapsed();
        let mut number = 0;
        let result = loop {
            tokio::select! {
                result = &mut until => break result,
                Some(write) = in_flight.next() => writes.push(write),
                () = tokio::time::sleep_until((self.started + due).into()) => {
                    in_flight.push(self.write(number, due));
                    due += REQUEST_INTERVAL;
                    number += 1;
                }
            }
        };
        writes.extend(in_flight.collect::<Vec<_>>().await);
        (result, writes)
    }

    /// Waits until [`WARM_UP_WRITES`] more writes have succeeded.
    pub async fn warm_up(&self) -> Result<(), Error> {
        let wanted = self.succeeded.get() + WARM_UP_WRITES;
        wait::until("writes before the fault", WARM_UP_TIMEOUT, async || {
            let succeeded = self.succeeded.get();
            Ok(if succeeded >= wanted { Check::Ready(()) } else { Check::Pending(format!("{succeeded} of {wanted}")) })
        })
        .await
    }

    /// Returns the time since the load was created.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    async fn write(&self, number: usize, due: Duration) -> Write {
        let deadline = self.started + due + DEADLINE;
        let succeeded = tokio::time::timeout_at(deadline.into(), self.put(number)).await.ok().map(|()| self.elapsed());
        self.succeeded.update(|writes| writes + usize::from(succeeded.is_some()));
        Write { due, succeeded }
    }

    /// Tries the members in turn until one of them accepts the write.
    async fn put(&self, number: usize) {
        let client = &self.clients[number % CLIENTS];
        loop {
            for turn in 0..client.len() {
                // Rotate the member that a client tries first, to spread the writes evenly over the members.
                let mut member = client[(number / CLIENTS + turn) % client.len()].clone();
                if member.put(format!("load/{}", number % KEYS), vec![b'x'; VALUE_BYTES], None).await.is_ok() {
                    return;
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: Range<Duration> = Duration::from_millis(1000)..Duration::from_millis(2000);

    fn write(due_ms: u64, succeeded_ms: Option<u64>) -> Write {
        Write { due: Duration::from_millis(due_ms), succeeded: succeeded_ms.map(Duration::from_millis) }
    }

    #[test]
    fn write_stall_raises_downtime_and_p99_latency() {
        // A write is due every 100 ms. Those between 1.2 s and 1.7 s all succeed at 1.7 s.
        let writes: Vec<Write> = (0..30)
            .map(|at| at * 100)
            .map(|due| write(due, Some(if (1200..1700).contains(&due) { 1700 } else { due + 1 })))
            .collect();
        let figures = WriteStats::from_writes(&writes, &SPAN);
        assert_eq!(figures, WriteStats { gap_ms: 599.0, succeeded: 100.0, p99_ms: 500.0 });
    }

    #[test]
    fn failed_write_counts_as_full_timeout() {
        let writes = [write(1000, Some(1001)), write(1400, None), write(1800, Some(1803))];
        let figures = WriteStats::from_writes(&writes, &SPAN);
        assert_eq!((figures.succeeded.round(), figures.p99_ms), (67.0, 5000.0));
    }

    #[test]
    fn downtime_covers_whole_measurement_if_no_write_succeeds() {
        let writes = [write(900, Some(999)), write(1000, None), write(1900, Some(2000))];
        assert_eq!(WriteStats::from_writes(&writes, &SPAN).gap_ms, 1000.0);
    }

    #[test]
    fn write_scheduled_before_measurement_affects_only_downtime() {
        let writes = [write(900, Some(1500)), write(1600, Some(1601))];
        let figures = WriteStats::from_writes(&writes, &SPAN);
        assert_eq!(figures, WriteStats { gap_ms: 500.0, succeeded: 100.0, p99_ms: 1.0 });
    }
}
