//! Concurrent large lists, beside readers that have stalled.

use std::cell::RefCell;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::TokioExecutor;
use quorate_e2e::Error;

use super::outcome::Outcome;
use super::pods::Pods;
use super::{Arguments, watchers};
use crate::driver::fill::{VALUE_BYTES, key};
use crate::driver::raw::{self, field};

const LIST_KEYS: usize = 100_000_000_usize.div_ceil(VALUE_BYTES);
const CONNECTIONS: usize = 21;
const STALLED_READERS: usize = 6;
/// Lets the stalled readers take their memory before the lists compete for it.
const HEAD_START: Duration = Duration::from_secs(1);

type Connection = Client<HttpConnector, Full<Bytes>>;

pub async fn run(pods: &Pods, arguments: &Arguments, outcome: &RefCell<Outcome>) -> Result<(), Error> {
    let keys = (arguments.mib << 20) / VALUE_BYTES;
    watchers::beside(list_all(pods, keys, arguments.lists, outcome), pods, keys, outcome).await
}

async fn list_all(pods: &Pods, keys: usize, lists: usize, outcome: &RefCell<Outcome>) -> Result<(), Error> {
    // The readers have their own thread, so that the other clients wait only for the server. They end with it.
    let readers = pods.kubernetes.netns_runtime()?;
    let length = LIST_KEYS.min(keys);
    let connections: Vec<Connection> = (0..CONNECTIONS + STALLED_READERS)
        .map(|_| Client::builder(TokioExecutor::new()).http2_only(true).build(HttpConnector::new()))
        .collect();
    // The returned future connects when it is first polled.
    let list = |connection: usize, number: usize| -> Result<ResponseFuture, Error> {
        let first = number % (keys / length) * length;
        let range = [field(1, key(first)), field(2, key(first + length))].concat();
        let body = Full::new(Bytes::from(raw::framed(&range)));
        let request = raw::post(&pods.endpoint(connection), "etcdserverpb.KV/Range", raw::GRPC, body)?;
        Ok(connections[connection].request(request))
    };
    for number in 0..STALLED_READERS {
        let response = list(CONNECTIONS + number, number)?;
        readers.enter(|| {
            tokio::spawn(stall(response));
        });
    }
    tokio::time::sleep(HEAD_START).await;
    outcome.borrow_mut().start_clock();
    let mut running = FuturesUnordered::new();
    for number in 0..lists {
        running.push(readers.run(raw::discard(list(number % CONNECTIONS, number)?, length * VALUE_BYTES, false)));
    }
    while let Some(result) = running.next().await {
        match result? {
            Ok(()) => outcome.borrow_mut().completed += 1,
            Err(error) => eprintln!("a list failed: {error}"),
        }
    }
    outcome.borrow_mut().stop_clock();
    Ok(())
}

async fn stall(response: ResponseFuture) {
    match response.await {
        Ok(_unread) => std::future::pending::<()>().await,
        Err(error) => eprintln!("a stalled reader got no response: {error:?}"),
    }
}
