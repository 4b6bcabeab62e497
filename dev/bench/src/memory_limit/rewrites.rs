//! Rewrites, lists and compacts 20 MB of live data, with one idle watch.

use std::cell::RefCell;

use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::try_join_all;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use quorate_e2e::Error;
use serde_json::json;

use super::outcome::Outcome;
use super::pods::Pods;
use crate::driver::{fill, raw};

pub const WRITES: usize = 100_000;
const KEYS: usize = 20_000;
const VALUE_BYTES: usize = 1000;
const CONCURRENT_PUTS: usize = 40;
const PAGE_KEYS: usize = 500;
const RETAINED_REVISIONS: i64 = 19_000;

pub async fn run(pods: &Pods, outcome: &RefCell<Outcome>) -> Result<(), Error> {
    let mut client = pods.connect().await?.remove(0);
    let _idle = client.watch("idle", None).await.map_err(Error::client("a watch"))?;
    outcome.borrow_mut().start_clock();
    for written in (CONCURRENT_PUTS..=WRITES).step_by(CONCURRENT_PUTS) {
        let puts = (written - CONCURRENT_PUTS..written).map(|number| {
            let mut client = client.kv_client();
            async move { client.put(key(number % KEYS), fill::random(VALUE_BYTES), None).await }
        });
        let responses = try_join_all(puts).await.map_err(Error::client("a put"))?;
        outcome.borrow_mut().completed = written;
        if written.is_multiple_of(KEYS) {
            outcome.borrow_mut().is_filled = true;
            list_as_json(pods).await?;
            let revision = responses[0].header().map_or(0, |header| header.revision());
            client.compact(revision - RETAINED_REVISIONS, None).await.map_err(Error::client("a compaction"))?;
        }
    }
    outcome.borrow_mut().stop_clock();
    Ok(())
}

async fn list_as_json(pods: &Pods) -> Result<(), Error> {
    let reader = pods.kubernetes.netns_runtime()?;
    let client: Client<HttpConnector, Full<Bytes>> = Client::builder(TokioExecutor::new()).build(HttpConnector::new());
    for first in (0..KEYS).step_by(PAGE_KEYS) {
        let [start, end] = [first, first + PAGE_KEYS].map(|number| BASE64_STANDARD.encode(key(number)));
        let range = json!({"key": start, "range_end": end}).to_string();
        let request = raw::post(&pods.endpoint(0), "v3/kv/range", raw::JSON, Full::new(Bytes::from(range)))?;
        reader.run(raw::discard(client.request(request), PAGE_KEYS * VALUE_BYTES, false)).await??;
    }
    Ok(())
}

fn key(number: usize) -> String {
    format!("k{number:05}")
}
