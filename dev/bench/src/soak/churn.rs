//! A load like that of Kubernetes. The amount of live data is constant, while key names, leases and connections change.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use etcd_client::{Client, Compare, CompareOp, DeleteOptions, GetOptions, PutOptions, Txn, TxnOp, WatchOptions};
use futures::{StreamExt, stream};
use quorate_e2e::{Error, member};

use crate::driver::fill;

const PODS: usize = 2000;
const POD_BYTES: usize = 2000;
const NODES: usize = 100;
const SMALL_BYTES: usize = 400;
const EVENT_TTL_S: i64 = 60;
const MAX_WRITES_IN_FLIGHT: usize = 64;
/// How long a controller watches before it reconnects.
const SESSION: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Outcomes {
    pub write_ms: Vec<f64>,
    pub errors: usize,
}

pub struct Churn {
    endpoints: Vec<String>,
    client: Client,
    outcomes: RefCell<Outcomes>,
}

impl Churn {
    pub async fn fill(endpoints: Vec<String>) -> Result<Self, Error> {
        let client = member::connect(&endpoints).await?;
        fill::put_small(&client, PODS, |number| TxnOp::put(pod(number), fill::random(POD_BYTES), None)).await?;
        Ok(Self { endpoints, client, outcomes: RefCell::default() })
    }

    pub fn take_outcomes(&self) -> Outcomes {
        self.outcomes.take()
    }

    /// Counts failed requests and goes on, as Kubernetes does.
    pub async fn run(&self, rate: u16, compaction_interval: Duration) -> Infallible {
        // Late writes are made up for. Memory follows the rate, so a changing rate would look like growth.
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / u32::from(rate));
        let numbers = stream::poll_fn(|cx| ticks.poll_tick(cx).map(Some)).enumerate();
        let writes = numbers.for_each_concurrent(MAX_WRITES_IN_FLIGHT, |(number, _)| async move {
            self.count(self.write(number).await)
        });
        let controllers = futures::future::join_all(self.endpoints.iter().map(async |endpoint| {
            loop {
                if let Ok(ended) = tokio::time::timeout(SESSION, list_and_watch(endpoint)).await {
                    self.count(ended);
                    tokio::time::sleep(SESSION).await;
                }
            }
        }));
        let compactions = async {
            loop {
                self.count(self.compact_after(compaction_interval).await);
            }
        };
        let (never, (), _): (_, _, Vec<Infallible>) = tokio::join!(compactions, writes, controllers);
        never
    }

    fn count(&self, result: Result<(), etcd_client::Error>) {
        if let Err(error) = result {
            eprintln!("a request failed: {error}");
            self.outcomes.borrow_mut().errors += 1;
        }
    }

    /// Of ten writes, one replaces the oldest pod, one is an event, three update pods, and five renew nodes' Leases.
    async fn write(&self, number: usize) -> Result<(), etcd_client::Error> {
        let (mut client, oldest) = (self.client.clone(), number / 10);
        let put =
            |key: String, bytes, lease| TxnOp::put(key, fill::random(bytes), Some(PutOptions::new().with_lease(lease)));
        let txn = match number % 10 {
            0 => {
                // The range also has the pods whose deletion has failed.
                let delete = TxnOp::delete(pod(0), Some(DeleteOptions::new().with_range(pod(oldest + 1))));
                Txn::new().and_then([delete, put(pod(oldest + PODS), POD_BYTES, 0)])
            }
            1 => {
                let lease = client.lease_grant(EVENT_TTL_S, None).await?.id();
                Txn::new().and_then([put(format!("/registry/events/{number}"), SMALL_BYTES, lease)])
            }
            2..5 => {
                let key = pod(oldest + rand::random_range(1..PODS));
                Txn::new()
                    .when([Compare::version(key.clone(), CompareOp::Greater, 0)])
                    .and_then([put(key, POD_BYTES, 0)])
            }
            _ => {
                Txn::new().and_then([put(format!("/registry/leases/{}", rand::random_range(0..NODES)), SMALL_BYTES, 0)])
            }
        };
        let started = Instant::now();
        client.txn(txn).await?;
        self.outcomes.borrow_mut().write_ms.push(1000.0 * started.elapsed().as_secs_f64());
        Ok(())
    }

    async fn compact_after(&self, interval: Duration) -> Result<(), etcd_client::Error> {
        let mut client = self.client.clone();
        let (now, ()) = tokio::join!(client.get("compact_rev_key", None), tokio::time::sleep(interval));
        client.compact(now?.header().map_or(0, |header| header.revision()), None).await.map(drop)
    }
}

async fn list_and_watch(endpoint: &str) -> Result<(), etcd_client::Error> {
    let mut client = Client::connect([endpoint], None).await?;
    let page = client.get("/registry/pods/", Some(GetOptions::new().with_prefix().with_limit(500))).await?;
    let next = page.header().map_or(0, |header| header.revision() + 1);
    let options = WatchOptions::new().with_prefix().with_prev_key().with_start_revision(next);
    let mut events = client.watch("/registry/", Some(options)).await?;
    while events.message().await?.is_some_and(|response| !response.canceled()) {}
    Err(etcd_client::Error::WatchError("the server has ended the watch".to_owned()))
}

fn pod(number: usize) -> String {
    format!("/registry/pods/default/deployment-{number:012}")
}
