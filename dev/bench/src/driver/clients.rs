//! Background clients that record put latency and failures while a cluster is being changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_e2e::Error;
use quorate_e2e::history::Dialer;
use quorate_e2e::kubernetes::NetnsRuntime;
use tokio::task::JoinHandle;

/// Running clients. Each puts one value after the other, and retries a failed put once on a new connection.
pub struct Clients {
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<PutStats>>,
}

#[derive(Default)]
pub struct PutStats {
    /// Latency of each successful put.
    pub millis: Vec<f64>,
    /// Number of puts that failed twice.
    pub failed: usize,
}

impl Clients {
    /// Starts `number` clients. Each waits for `interval` between two puts.
    pub fn start(inside: &NetnsRuntime, dial: &Dialer, number: usize, interval: Duration) -> Clients {
        let stop = Arc::new(AtomicBool::new(false));
        let clients = (0..number).map(|number| client(number, dial.clone(), interval, stop.clone()));
        Clients { tasks: inside.enter(|| clients.map(tokio::spawn).collect()), stop }
    }

    pub async fn finish(self) -> Result<PutStats, Error> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = PutStats::default();
        for task in self.tasks {
            let join_error = |error: tokio::task::JoinError| Error::Unexpected {
                what: "a client".into(),
                detail: error.to_string(),
            };
            let stats = task.await.map_err(join_error)?;
            all.millis.extend(stats.millis);
            all.failed += stats.failed;
        }
        Ok(all)
    }
}

async fn client(number: usize, dial: Dialer, interval: Duration, stop: Arc<AtomicBool>) -> PutStats {
    let mut stats = PutStats::default();
    let mut connection = None;
    while !stop.load(Ordering::Relaxed) {
        let started = Instant::now();
        let mut done = put(number, &dial, &mut connection).await;
        if done.is_err() {
            done = put(number, &dial, &mut connection).await;
        }
        match done {
            Ok(()) => stats.millis.push(started.elapsed().as_secs_f64() * 1000.0),
            Err(error) => {
                eprintln!("a put failed twice: {error}");
                stats.failed += 1;
            }
        }
        tokio::time::sleep(interval).await;
    }
    stats
}

async fn put(number: usize, dial: &Dialer, connection: &mut Option<etcd_client::Client>) -> Result<(), Error> {
    let mut client = match connection.take() {
        Some(client) => client,
        None => dial.connect(0).await?,
    };
    client.put(format!("client-{number}"), "value", None).await.map_err(Error::client("a put"))?;
    *connection = Some(client);
    Ok(())
}
