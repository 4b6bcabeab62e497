//! Light client load whose history is checked against what watches saw meanwhile.

use std::time::Duration;

use etcd_client::{Client, ConnectOptions, PutOptions, WatchOptions};
use quorate_e2e::history::{Committed, Dialer, Event, Traffic, check};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{Mixed, or_applied, retry};

const KEYS: u32 = 6;
const RECONNECT_INTERVAL: Duration = Duration::from_millis(50);

/// A client and a watcher for each slot. After an error, they continue on another member.
pub struct Workload {
    prefix: String,
    traffic: Traffic,
    watched: Vec<watch::Receiver<Committed>>,
    _watchers: JoinSet<()>,
}

impl Workload {
    /// Starts the load on an unused prefix, and waits for its first writes.
    pub async fn start(mixed: &Mixed, prefix: &str, options: ConnectOptions, think_time: Duration) -> Self {
        let mut client = mixed.leader_client().await;
        // Without a live key, etcd's hash after a compaction depends on timing.
        let put = retry("a write", async || client.put("permanent", "", None).await).await;
        let revision = put.header().unwrap().revision();
        let slots = mixed.cluster.members().len();
        // Tests stop the members in ascending order. Clients that moved the same way would all end up on one.
        let dialer = Dialer::new(mixed.cluster.endpoints().into_iter().rev().collect(), options);
        let (mut watched, mut watchers) = (Vec::new(), JoinSet::new());
        for first in 0..slots {
            let (seen, receiver) = watch::channel(Committed { events: Vec::new(), revision });
            let (dialer, prefix) = (dialer.clone(), prefix.to_owned());
            watched.push(receiver);
            watchers.spawn(async move {
                for at in first.. {
                    resume_watch(&dialer, at, &prefix, &seen).await;
                    tokio::time::sleep(RECONNECT_INTERVAL).await;
                }
            });
        }
        let traffic = Traffic::start_with_pause(dialer, prefix, slots, KEYS, rand::random(), Some(think_time));
        let workload = Self { prefix: prefix.to_owned(), traffic, watched, _watchers: watchers };
        workload.wait_for_writes().await;
        workload
    }

    /// Waits until the cluster has committed some more writes.
    pub async fn wait_for_writes(&self) {
        let count = || self.watched.iter().map(|seen| seen.borrow().events.len()).max().unwrap();
        let target = count() + 8;
        retry(&format!("{target} events"), async || if count() >= target { Ok(()) } else { Err(count()) }).await;
    }

    /// Compacts the revisions that all watchers have seen.
    pub async fn compact(&self, mixed: &Mixed) {
        let revision = self.watched.iter().map(|seen| seen.borrow().revision).min().unwrap();
        let mut client = mixed.leader_client().await;
        retry("a compaction", async || or_applied(client.compact(revision, None).await, "compacted")).await;
    }

    /// Stops the load. Asserts that its history is linearizable, and that each watcher saw every write once.
    pub async fn finish(self, mixed: &Mixed) {
        let operations = self.traffic.stop().await.unwrap();
        let (mut client, marker) = (mixed.leader_client().await, format!("{}end", self.prefix));
        retry("a write", async || client.put(marker.as_str(), "", None).await).await;
        let mut histories = Vec::new();
        for seen in &self.watched {
            let until_marker = async || {
                let Committed { events, revision } = &*seen.borrow();
                let end = events.iter().position(|event| event.key == marker).ok_or(*revision)?;
                Ok::<_, i64>(Committed { events: events[..end].to_vec(), revision: events[end].revision })
            };
            histories.push(retry("a watcher's last event", until_marker).await);
        }
        histories.dedup();
        for history in &histories {
            println!("{:?}", check(&operations, history).unwrap());
        }
        assert_eq!(histories.len(), 1, "the watchers saw different events");
    }
}

/// Appends to `seen` until the watch fails.
async fn resume_watch(dialer: &Dialer, at: usize, prefix: &str, seen: &watch::Sender<Committed>) -> Option<()> {
    let mut client = dialer.connect(at).await.ok()?;
    // Lets the member catch up. When etcd 3.5 installs a snapshot, it sends old events to watches of future revisions.
    client.get(prefix, None).await.ok()?;
    let options = WatchOptions::new().with_prefix().with_start_revision(seen.borrow().revision + 1);
    let mut stream = client.watch(prefix, Some(options)).await.ok()?;
    loop {
        let response = stream.message().await.ok()?.filter(|response| !response.canceled())?;
        for event in response.events().iter().filter_map(Event::from_watch) {
            seen.send_modify(|seen| {
                seen.revision = event.revision;
                seen.events.push(event);
            });
        }
    }
}

/// Puts a key with a new lease, and returns the lease's ID.
pub async fn put_leased(client: &mut Client, key: &str, ttl_seconds: i64) -> i64 {
    retry("a key with a lease", async || {
        let lease = client.lease_grant(ttl_seconds, None).await?.id();
        client.put(key, "", Some(PutOptions::new().with_lease(lease))).await.map(|_| lease)
    })
    .await
}
