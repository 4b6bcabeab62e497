//! Watchers with `prev_kv` on the listed keys, and updates for them to see.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_client::{Client, WatchOptions, WatchStream};
use futures::future::join_all;
use quorate_e2e::Error;
use tokio::time::sleep;

use super::outcome::Outcome;
use super::pods::Pods;
use super::small_clients::{REQUEST_INTERVAL, flag_end, record};
use crate::driver::fill::{VALUE_BYTES, key, random};

const WATCHERS: usize = 30;
/// An event is missed if it hasn't arrived this long after the last update.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

type Revisions = BTreeSet<i64>;

/// Updates and watches the `keys` keys of the fill until `work` ends.
pub async fn beside(
    work: impl Future<Output = Result<(), Error>>,
    pods: &Pods,
    keys: usize,
    outcome: &RefCell<Outcome>,
) -> Result<(), Error> {
    let (clients, writers) = (pods.connect().await?, pods.connect().await?);
    let seen: Vec<RefCell<Revisions>> = vec![RefCell::default(); WATCHERS];
    let mut watchers = Vec::new();
    for (seen, client) in seen.iter().zip(clients.iter().cycle()) {
        let mut client = client.watch_client().max_decoding_message_size(usize::MAX);
        let options = WatchOptions::new().with_range(key(keys)).with_prev_key();
        let mut stream = client.watch(key(0), Some(options)).await.map_err(Error::client("a watch"))?;
        stream.message().await.map_err(Error::client("creating a watcher"))?;
        watchers.push(receive(stream, seen));
    }
    let is_done = Cell::new(false);
    let measured = async {
        let (result, updates) = tokio::join!(flag_end(work, &is_done), update(&writers, keys, &is_done, outcome));
        let ended = Instant::now();
        while missed(&updates, &seen) > 0 && ended.elapsed() < CATCH_UP_TIMEOUT {
            sleep(REQUEST_INTERVAL).await;
        }
        outcome.borrow_mut().missed_events = Some(missed(&updates, &seen));
        result
    };
    tokio::select! {
        result = measured => result,
        _ = join_all(watchers) => Ok(()),
    }
}

fn missed(updates: &Revisions, seen: &[RefCell<Revisions>]) -> usize {
    seen.iter().map(|seen| updates.difference(&seen.borrow()).count()).sum()
}

/// Returns the revisions of the acknowledged updates.
async fn update(writers: &[Client], keys: usize, is_done: &Cell<bool>, outcome: &RefCell<Outcome>) -> Revisions {
    let mut revisions = Revisions::new();
    for mut writer in writers.iter().cycle().take_while(|_| !is_done.get()).map(Client::kv_client) {
        let put = writer.put(key(rand::random_range(0..keys)), random(VALUE_BYTES), None);
        if let Some(response) = record(put, outcome).await {
            revisions.extend(response.header().map(|header| header.revision()));
        }
        sleep(REQUEST_INTERVAL).await;
    }
    revisions
}

/// Collects the revisions of the events that have a previous value. Never returns.
async fn receive(mut stream: WatchStream, seen: &RefCell<Revisions>) {
    loop {
        match stream.message().await {
            Ok(Some(response)) if !response.canceled() => {
                let events = response.events().iter().filter(|event| event.prev_kv().is_some());
                seen.borrow_mut().extend(events.filter_map(|event| event.kv()).map(|kv| kv.mod_revision()));
            }
            ended => {
                eprintln!("a watch has ended: {ended:?}");
                std::future::pending::<()>().await;
            }
        }
    }
}
