//! Live updates of open pages, as server-sent events (SSE).
//!
//! A `main` event carries the re-rendered page, `rows` carries new rows for the Watch page, and `trouble` carries the
//! error that ended the stream, after which the browser reconnects. `notice` sets or clears a warning.

use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Response;
use jiff::Timestamp;
use quorate_client::Error;
use quorate_client::key_range::KeyRange;
use quorate_proto::mvccpb::Event;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::outage::{NO_QUORUM, needs_quorum};
use super::response::{self, Body, EVENTS};
use super::site::Site;
use super::watches::WatchMessage;
use crate::html::Html;
use crate::link::Fields;
use crate::page::keys::keys;
use crate::page::layout::Page;
use crate::page::overview::overview;
use crate::page::watch;
use crate::read::Listing;

/// Number of SSE events buffered per browser.
const CHANNEL_CAPACITY: usize = 8;
/// Watch events within this window are batched into one update.
const BATCH_WINDOW: Duration = Duration::from_millis(400);
/// Maximum number of watch events in a batch.
const BATCH_EVENTS_MAX: usize = 10_000;
/// Maximum number of rows per update. The oldest are dropped.
const ROWS_PER_UPDATE: usize = 200;
/// Rate limit for live updates: after loading a page's data, wait this many times the load time before loading it
/// again. A constantly changing page then keeps a member busy for at most a tenth of the time.
const THROTTLE_FACTOR: u32 = 9;
/// Like [`THROTTLE_FACTOR`], but larger because leases are polled even if nothing has changed.
const LEASES_THROTTLE_FACTOR: u32 = 99;
/// Minimum interval between polls of leases.
const LEASES_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Duration of each measurement on the Load page.
const LOAD_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between leader checks for an open page, and between checks for the end of an outage.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The sending half of a browser's SSE stream.
type SseSender = mpsc::Sender<io::Result<Bytes>>;

/// The error that ends a page's live updates.
#[derive(Debug, PartialEq, Eq)]
struct StreamError(String);

impl From<Error> for StreamError {
    fn from(error: Error) -> Self {
        Self(error.explanation())
    }
}

/// Responds with the SSE stream of a page.
pub(super) fn stream(site: Rc<Site>, page: String, fields: Fields) -> Response<Body> {
    let (browser, events) = mpsc::channel(CHANNEL_CAPACITY);
    spawn_local(async move {
        let closed = browser.clone();
        let result = tokio::select! {
            () = closed.closed() => return,
            result = follow_across_outages(&site, &page, &fields, &browser) => result,
        };
        if let Err(StreamError(reason)) = result {
            send(&browser, "trouble", &reason).await;
        }
    });
    response::stream(EVENTS, events)
}

/// Streams a page's live updates. While the cluster has no quorum, sends a fallback page with possibly stale data or an
/// error, and resumes when a leader is elected.
async fn follow_across_outages(
    site: &Site,
    page: &str,
    fields: &Fields,
    browser: &SseSender,
) -> Result<(), StreamError> {
    if !needs_quorum(page, fields) {
        return follow(site, page, fields, browser).await;
    }
    loop {
        let updates = Box::pin(follow(site, page, fields, browser));
        if let Some(result) = site.cluster.with_leader(LEADER_CHECK_INTERVAL, updates).await {
            return result;
        }
        send_main(browser, &site.page_without_quorum(page, fields).await.1.main).await;
        wait_for_leader(site).await;
    }
}

async fn wait_for_leader(site: &Site) {
    while site.cluster.is_leaderless().await {
        sleep(OUTAGE_POLL_INTERVAL).await;
    }
}

/// Shows a warning during each outage. The Watch page keeps its watch meanwhile, so that it misses no events.
async fn report_outages(site: &Site, browser: &SseSender) -> Result<(), StreamError> {
    loop {
        site.cluster.wait_for_leader_loss(LEADER_CHECK_INTERVAL).await;
        send(browser, "notice", &format!("No changes arrive, because {NO_QUORUM}.")).await;
        wait_for_leader(site).await;
        send(browser, "notice", "").await;
    }
}

async fn follow(site: &Site, page: &str, fields: &Fields, browser: &SseSender) -> Result<(), StreamError> {
    let bytes = |name| Bytes::copy_from_slice(fields.bytes(name));
    match page {
        "" | "overview" => follow_members(site, browser).await,
        "keys" => follow_keys(site, bytes("prefix"), bytes("start"), browser).await,
        "key" => follow_range(site, KeyRange::single(bytes("key")), browser, || site.key(&site.cluster, fields)).await,
        "locks" => {
            let name = fields.bytes("name");
            let contenders = KeyRange::with_prefix([name, b"/"].concat().into());
            follow_range(site, contenders, browser, || site.locks(&site.cluster, name)).await
        }
        "load" => follow_load(site, fields, browser).await,
        "leases" => follow_leases(site, fields, browser).await,
        "watch" if site.cluster.is_leaderless().await => Err(StreamError(NO_QUORUM.to_owned())),
        "watch" => tokio::select! {
            result = follow_changes(site, bytes("prefix"), browser) => result,
            result = report_outages(site, browser) => result,
        },
        _ => Ok(()),
    }
}

/// Sends an event. Returns false if the browser is gone.
async fn send(browser: &SseSender, kind: &str, content: &str) -> bool {
    browser.send(Ok(event(kind, content).into())).await.is_ok()
}

/// Encodes an SSE event. A bare CR also ends a line in SSE, so it is split on too, to prevent event injection.
fn event(kind: &str, content: &str) -> String {
    let content = content.replace("\r\n", "\n");
    let lines: String = content.split(['\n', '\r']).map(|line| format!("data: {line}\n")).collect();
    format!("event: {kind}\n{lines}\n")
}

async fn send_main(browser: &SseSender, main: &Html) -> bool {
    send(browser, "main", main.as_str()).await
}

async fn follow_members(site: &Site, browser: &SseSender) -> Result<(), StreamError> {
    let mut states = site.states();
    while states.changed().await.is_ok() {
        let state = states.borrow_and_update().clone();
        if !send_main(browser, &overview(&state, site.may_manage())).await {
            break;
        }
    }
    Ok(())
}

/// Lists the keys once, then updates the listing from watch events.
async fn follow_keys(site: &Site, prefix: Bytes, start: Bytes, browser: &SseSender) -> Result<(), StreamError> {
    let range = KeyRange::with_prefix(prefix.clone());
    let may_write = site.may_write(&range);
    let mut changes = site.watches.subscribe(&site.cluster, range).await?;
    loop {
        let started = Instant::now();
        let mut listing = site.cluster.list(prefix.clone(), start.clone()).await?;
        let delay = started.elapsed() * THROTTLE_FACTOR;
        let mut is_complete = true;
        while is_complete {
            if !send_main(browser, &keys(&listing, may_write)).await {
                return Ok(());
            }
            listing.children.iter_mut().for_each(|child| child.is_fresh = false);
            is_complete = apply_next(&mut listing, &mut changes).await?;
        }
        sleep(delay).await;
    }
}

/// Applies watch events until the listing changes. Returns false if events were dropped and it must be reloaded.
async fn apply_next(listing: &mut Listing, changes: &mut Receiver<WatchMessage>) -> Result<bool, StreamError> {
    let mut is_changed = false;
    while !is_changed {
        let batch = next_batch(changes).await?;
        if !batch.is_complete {
            return Ok(false);
        }
        for event in &batch.events {
            is_changed |= listing.apply(event);
        }
    }
    Ok(true)
}

/// Reads a page again after each change of the keys in the range.
async fn follow_range(
    site: &Site,
    range: KeyRange,
    browser: &SseSender,
    read: impl AsyncFn() -> Result<Page, Error>,
) -> Result<(), StreamError> {
    let mut changes = site.watches.subscribe(&site.cluster, range.clone()).await?;
    let is_inside =
        |event: &Event| event.kv.as_ref().is_some_and(|kv| range.includes(&KeyRange::single(kv.key.clone())));
    loop {
        let started = Instant::now();
        let page = read().await?;
        let delay = started.elapsed() * THROTTLE_FACTOR;
        if !send_main(browser, &page.main).await {
            return Ok(());
        }
        sleep(delay).await;
        let mut is_changed = false;
        while !is_changed {
            let Batch { events, is_complete } = next_batch(&mut changes).await?;
            is_changed = !is_complete || events.iter().any(is_inside);
        }
    }
}

/// Polls the leases, because no watch reports keepalives.
async fn follow_leases(site: &Site, fields: &Fields, browser: &SseSender) -> Result<(), StreamError> {
    loop {
        let started = Instant::now();
        let page = site.leases(fields).await?;
        let delay = started.elapsed() * LEASES_THROTTLE_FACTOR;
        if !send_main(browser, &page.main).await {
            return Ok(());
        }
        sleep(delay.max(LEASES_POLL_INTERVAL)).await;
    }
}

async fn follow_load(site: &Site, fields: &Fields, browser: &SseSender) -> Result<(), StreamError> {
    loop {
        // The sleep paces measurements that fail immediately.
        let (page, ()) = tokio::join!(site.load(fields, LOAD_INTERVAL), sleep(LOAD_INTERVAL));
        if !send_main(browser, &page.main).await {
            return Ok(());
        }
    }
}

async fn follow_changes(site: &Site, prefix: Bytes, browser: &SseSender) -> Result<(), StreamError> {
    let mut changes = site.watches.subscribe(&site.cluster, KeyRange::with_prefix(prefix.clone())).await?;
    // An empty event tells the page that the watch has started.
    let mut is_open = send(browser, "rows", "").await;
    while is_open {
        let batch = next_batch(&mut changes).await;
        // If the watch failed, events are lost until the browser reconnects. Treat that as an incomplete batch, so that
        // the page shows a gap marker before the error.
        let (Batch { mut events, is_complete }, error) = match batch {
            Ok(batch) => (batch, None),
            Err(error) => (Batch { events: Vec::new(), is_complete: false }, Some(error)),
        };
        events.retain(|event| event.kv.as_ref().is_some_and(|kv| kv.key.starts_with(&prefix)));
        let dropped = events.len().saturating_sub(ROWS_PER_UPDATE);
        let gap = (dropped > 0 || !is_complete).then(watch::gap);
        let now = Timestamp::now();
        // The newest row comes first.
        let rows: Html = events[dropped..].iter().rev().map(|event| watch::row(event, now)).chain(gap).collect();
        if !rows.as_str().is_empty() {
            is_open = send(browser, "rows", rows.as_str()).await;
        }
        if let Some(error) = error {
            return Err(error);
        }
    }
    Ok(())
}

/// Watch events received within one batch window.
#[derive(Debug, PartialEq)]
struct Batch {
    events: Vec<Event>,
    /// False if events were dropped.
    is_complete: bool,
}

/// Waits for a watch event, then collects more until the batch window closes.
async fn next_batch(changes: &mut Receiver<WatchMessage>) -> Result<Batch, StreamError> {
    let mut batch = Batch { events: Vec::new(), is_complete: true };
    let mut received = changes.recv().await;
    let started = Instant::now();
    loop {
        match received {
            Ok(WatchMessage::Events(events)) => batch.events.extend(events.iter().cloned()),
            Ok(WatchMessage::End(reason)) => return Err(StreamError(reason)),
            Err(RecvError::Lagged(_)) => batch.is_complete = false,
            Err(RecvError::Closed) => return Err(StreamError("the watch was closed".to_owned())),
        }
        let surplus = batch.events.len().saturating_sub(BATCH_EVENTS_MAX);
        if surplus > 0 {
            batch.events.drain(..surplus);
            batch.is_complete = false;
        }
        let left = BATCH_WINDOW.saturating_sub(started.elapsed());
        if left.is_zero() {
            return Ok(batch);
        }
        match timeout(left, changes.recv()).await {
            Ok(more) => received = more,
            Err(_) => return Ok(batch),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::broadcast;

    use super::*;

    #[test]
    fn line_breaks_cannot_inject_sse_events() {
        assert_eq!(event("main", "a\r\nb\revent: x\n"), "event: main\ndata: a\ndata: b\ndata: event: x\ndata: \n\n");
        assert_eq!(event("rows", ""), "event: rows\ndata: \n\n");
    }

    #[tokio::test]
    async fn watch_events_are_batched_and_cancel_reason_is_kept() {
        let (watch, mut changes) = broadcast::channel(8);
        let events = |count| WatchMessage::Events(Rc::new(vec![Event::default(); count]));
        watch.send(events(1)).unwrap();
        watch.send(events(2)).unwrap();
        assert_eq!(next_batch(&mut changes).await, Ok(Batch { events: vec![Event::default(); 3], is_complete: true }));
        watch.send(events(BATCH_EVENTS_MAX + 1)).unwrap();
        let batch = next_batch(&mut changes).await.unwrap();
        assert_eq!((batch.events.len(), batch.is_complete), (BATCH_EVENTS_MAX, false));
        watch.send(events(1)).unwrap();
        watch.send(WatchMessage::End("permission denied".to_owned())).unwrap();
        assert_eq!(next_batch(&mut changes).await, Err(StreamError("permission denied".to_owned())));
    }
}
