//! Clients that a load must not disturb: they put and get small values, and keep short leases alive.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::{Duration, Instant};

use etcd_client::Client;
use futures::future::join_all;
use quorate_e2e::Error;
use tokio::time::{sleep, timeout};

use super::outcome::Outcome;
use super::pods::Pods;
use crate::driver::fill;

pub const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const LEASES: Range<i64> = 1..61;
const TTL_SECONDS: i64 = 5;
/// A third of the TTL, as in etcd's client.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(1000 * TTL_SECONDS as u64 / 3);
/// As in etcd's client.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// Runs the clients on all members until `work` ends.
pub async fn beside(
    work: impl Future<Output = Result<(), Error>>,
    pods: &Pods,
    outcome: &RefCell<Outcome>,
) -> Result<(), Error> {
    let (clients, holders) = (pods.connect().await?, pods.connect().await?);
    fill::grant(&holders, LEASES, TTL_SECONDS).await?;
    let keepalives = join_all(LEASES.zip(holders.iter().cycle()).map(|(id, client)| keep_alive(client.clone(), id)));
    let is_done = Cell::new(false);
    let measured = async {
        let requests = join_all(clients.iter().map(|client| put_and_get(client.clone(), &is_done, outcome)));
        let (result, _) = tokio::join!(flag_end(work, &is_done), requests);
        result?;
        count_expired(holders[0].clone(), outcome).await
    };
    tokio::select! {
        result = measured => result,
        _ = keepalives => Ok(()),
    }
}

/// Sets `is_done` after `work`. Clients that stop at this flag finish their last request, which may be the slowest.
pub async fn flag_end<T>(work: impl Future<Output = T>, is_done: &Cell<bool>) -> T {
    let output = work.await;
    is_done.set(true);
    output
}

/// Records the latency of a small request, and whether it failed.
pub async fn record<T>(
    request: impl Future<Output = Result<T, etcd_client::Error>>,
    outcome: &RefCell<Outcome>,
) -> Option<T> {
    let started = Instant::now();
    let result = timeout(REQUEST_TIMEOUT, request).await;
    outcome.borrow_mut().small_ms.push(1000.0 * started.elapsed().as_secs_f64());
    match result {
        Ok(Ok(response)) => return Some(response),
        Ok(Err(error)) => eprintln!("a small request failed: {error}"),
        Err(_) => eprintln!("a small request timed out"),
    }
    outcome.borrow_mut().small_failures += 1;
    None
}

async fn put_and_get(mut client: Client, is_done: &Cell<bool>, outcome: &RefCell<Outcome>) {
    while !is_done.get() {
        record(client.put("small", "value", None), outcome).await;
        record(client.get("small", None), outcome).await;
        sleep(REQUEST_INTERVAL).await;
    }
}

/// Never returns. Errors count only if they make the lease expire.
async fn keep_alive(mut client: Client, id: i64) {
    loop {
        if let Ok((mut keeper, mut responses)) = client.lease_keep_alive(id).await {
            while keeper.keep_alive().await.is_ok() && matches!(responses.message().await, Ok(Some(_))) {
                sleep(KEEPALIVE_INTERVAL).await;
            }
        }
        sleep(RECONNECT_DELAY).await;
    }
}

async fn count_expired(mut client: Client, outcome: &RefCell<Outcome>) -> Result<(), Error> {
    let mut expired = 0;
    for id in LEASES {
        let lease = client.lease_time_to_live(id, None).await.map_err(Error::client("reading a lease"))?;
        expired += usize::from(lease.ttl() < 0);
    }
    outcome.borrow_mut().expired_leases = Some(expired);
    Ok(())
}
