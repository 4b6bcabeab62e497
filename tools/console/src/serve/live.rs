//! Sends the later changes of an open page, as server-sent events. `main` is the page's new content, `rows` are new
//! rows of the page Watch, and `trouble` says why there are no more changes. After that, the browser connects again.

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

use super::answer::{self, Body, EVENTS};
use super::site::Site;
use super::watches::Change;
use crate::html::Html;
use crate::link::Fields;
use crate::page::frame::Page;
use crate::page::keys::keys;
use crate::page::overview::overview;
use crate::page::watch;
use crate::read::Listing;

/// Number of events that wait for the browser.
const WAITING: usize = 8;
/// Shortest time between two events. Changes that come together are sent together.
const PAUSE: Duration = Duration::from_millis(400);
/// Number of changes that are sent together.
const CHANGES: usize = 10_000;
/// Number of rows that are sent at once. If there are more changes, the oldest are left out.
const ROWS: usize = 200;
/// Rest after a page was read, as a multiple of the time which that took. A page that must be read again and again then
/// takes a tenth of a member's time at most.
const REST: u32 = 9;
/// The same for leases, which are read without a reason.
const LEASES_REST: u32 = 99;
/// Shortest time between two readings of leases.
const LEASES_PAUSE: Duration = Duration::from_secs(10);

/// The browser that receives the events.
type Browser = mpsc::Sender<io::Result<Bytes>>;

/// Why a page gets no more changes.
#[derive(Debug, PartialEq, Eq)]
struct Trouble(String);

impl From<Error> for Trouble {
    fn from(error: Error) -> Self {
        Self(error.explanation())
    }
}

/// Answers with the changes of a page.
pub(super) fn stream(site: Rc<Site>, page: String, fields: Fields) -> Response<Body> {
    let (browser, events) = mpsc::channel(WAITING);
    spawn_local(async move {
        let closed = browser.clone();
        let ended = tokio::select! {
            () = closed.closed() => return,
            ended = follow(&site, &page, &fields, &browser) => ended,
        };
        if let Err(Trouble(reason)) = ended {
            send(&browser, "trouble", &reason).await;
        }
    });
    answer::stream(EVENTS, events)
}

async fn follow(site: &Site, page: &str, fields: &Fields, browser: &Browser) -> Result<(), Trouble> {
    let bytes = |name| Bytes::copy_from_slice(fields.bytes(name));
    match page {
        "" | "overview" => follow_members(site, browser).await,
        "keys" => follow_keys(site, bytes("prefix"), bytes("start"), browser).await,
        "key" => follow_range(site, KeyRange::single(bytes("key")), browser, || site.key(fields)).await,
        "locks" => {
            let name = fields.bytes("name");
            let contenders = KeyRange::with_prefix([name, b"/"].concat().into());
            follow_range(site, contenders, browser, || site.locks(name)).await
        }
        "leases" => follow_leases(site, fields, browser).await,
        "watch" => follow_changes(site, bytes("prefix"), browser).await,
        _ => Ok(()),
    }
}

/// Sends an event. Returns false if the browser is gone.
async fn send(browser: &Browser, kind: &str, content: &str) -> bool {
    browser.send(Ok(event(kind, content).into())).await.is_ok()
}

/// Returns an event. A carriage return would end its line too, and what follows could be another event.
fn event(kind: &str, content: &str) -> String {
    let content = content.replace("\r\n", "\n");
    let lines: String = content.split(['\n', '\r']).map(|line| format!("data: {line}\n")).collect();
    format!("event: {kind}\n{lines}\n")
}

async fn send_main(browser: &Browser, main: &Html) -> bool {
    send(browser, "main", main.as_str()).await
}

async fn follow_members(site: &Site, browser: &Browser) -> Result<(), Trouble> {
    let mut pictures = site.pictures();
    while pictures.changed().await.is_ok() {
        let picture = pictures.borrow_and_update().clone();
        if !send_main(browser, &overview(&picture, site.may_manage())).await {
            break;
        }
    }
    Ok(())
}

/// Reads the page once, and then applies the changes of its keys.
async fn follow_keys(site: &Site, prefix: Bytes, start: Bytes, browser: &Browser) -> Result<(), Trouble> {
    let range = KeyRange::with_prefix(prefix.clone());
    let may_write = site.may_write(&range);
    let mut changes = site.watches.subscribe(&site.cluster, range).await?;
    loop {
        let begun = Instant::now();
        let mut listing = site.cluster.list(prefix.clone(), start.clone()).await?;
        let rest = begun.elapsed() * REST;
        let mut is_complete = true;
        while is_complete {
            if !send_main(browser, &keys(&listing, may_write)).await {
                return Ok(());
            }
            listing.children.iter_mut().for_each(|child| child.is_fresh = false);
            is_complete = apply_next(&mut listing, &mut changes).await?;
        }
        sleep(rest).await;
    }
}

/// Applies changes until the page differs. Returns false if some are missing, so that the page must be read again.
async fn apply_next(listing: &mut Listing, changes: &mut Receiver<Change>) -> Result<bool, Trouble> {
    let mut is_changed = false;
    while !is_changed {
        let batch = next(changes).await?;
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
    browser: &Browser,
    read: impl AsyncFn() -> Result<Page, Error>,
) -> Result<(), Trouble> {
    let mut changes = site.watches.subscribe(&site.cluster, range.clone()).await?;
    let is_inside =
        |event: &Event| event.kv.as_ref().is_some_and(|pair| range.includes(&KeyRange::single(pair.key.clone())));
    loop {
        let begun = Instant::now();
        let page = read().await?;
        let rest = begun.elapsed() * REST;
        if !send_main(browser, &page.main).await {
            return Ok(());
        }
        sleep(rest).await;
        let mut is_changed = false;
        while !is_changed {
            let Batch { events, is_complete } = next(&mut changes).await?;
            is_changed = !is_complete || events.iter().any(is_inside);
        }
    }
}

/// Reads the leases again and again, because their clients renew them and no watch reports that.
async fn follow_leases(site: &Site, fields: &Fields, browser: &Browser) -> Result<(), Trouble> {
    loop {
        let begun = Instant::now();
        let page = site.leases(fields).await?;
        let rest = begun.elapsed() * LEASES_REST;
        if !send_main(browser, &page.main).await {
            return Ok(());
        }
        sleep(rest.max(LEASES_PAUSE)).await;
    }
}

async fn follow_changes(site: &Site, prefix: Bytes, browser: &Browser) -> Result<(), Trouble> {
    let mut changes = site.watches.subscribe(&site.cluster, KeyRange::with_prefix(prefix.clone())).await?;
    // An empty event tells the page that the watch has begun.
    let mut is_open = send(browser, "rows", "").await;
    while is_open {
        let batch = next(&mut changes).await;
        // Changes may be missing until the browser has connected again.
        let (Batch { mut events, is_complete }, trouble) = match batch {
            Ok(batch) => (batch, None),
            Err(trouble) => (Batch { events: Vec::new(), is_complete: false }, Some(trouble)),
        };
        events.retain(|event| event.kv.as_ref().is_some_and(|pair| pair.key.starts_with(&prefix)));
        let left_out = events.len().saturating_sub(ROWS);
        let gap = (left_out > 0 || !is_complete).then(watch::gap);
        let now = Timestamp::now();
        // The newest row comes first.
        let rows: Html = events[left_out..].iter().rev().map(|event| watch::row(event, now)).chain(gap).collect();
        if !rows.as_str().is_empty() {
            is_open = send(browser, "rows", rows.as_str()).await;
        }
        if let Some(trouble) = trouble {
            return Err(trouble);
        }
    }
    Ok(())
}

/// Changes that have come together.
#[derive(Debug, PartialEq)]
struct Batch {
    events: Vec<Event>,
    /// Whether there were no others.
    is_complete: bool,
}

/// Waits for changes, and then a moment longer for those that come together with them.
async fn next(changes: &mut Receiver<Change>) -> Result<Batch, Trouble> {
    let mut batch = Batch { events: Vec::new(), is_complete: true };
    let mut received = changes.recv().await;
    let begun = Instant::now();
    loop {
        match received {
            Ok(Change::Events(events)) => batch.events.extend(events.iter().cloned()),
            Ok(Change::End(reason)) => return Err(Trouble(reason)),
            Err(RecvError::Lagged(_)) => batch.is_complete = false,
            Err(RecvError::Closed) => return Err(Trouble("the watch has ended".to_owned())),
        }
        let surplus = batch.events.len().saturating_sub(CHANGES);
        if surplus > 0 {
            batch.events.drain(..surplus);
            batch.is_complete = false;
        }
        let left = PAUSE.saturating_sub(begun.elapsed());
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
    fn no_value_can_end_an_event() {
        assert_eq!(event("main", "a\r\nb\revent: x\n"), "event: main\ndata: a\ndata: b\ndata: event: x\ndata: \n\n");
        assert_eq!(event("rows", ""), "event: rows\ndata: \n\n");
    }

    #[tokio::test]
    async fn changes_are_collected_and_the_end_of_a_watch_keeps_its_reason() {
        let (watch, mut changes) = broadcast::channel(8);
        let events = |count| Change::Events(Rc::new(vec![Event::default(); count]));
        watch.send(events(1)).unwrap();
        watch.send(events(2)).unwrap();
        assert_eq!(next(&mut changes).await, Ok(Batch { events: vec![Event::default(); 3], is_complete: true }));
        watch.send(events(CHANGES + 1)).unwrap();
        let batch = next(&mut changes).await.unwrap();
        assert_eq!((batch.events.len(), batch.is_complete), (CHANGES, false));
        watch.send(events(1)).unwrap();
        watch.send(Change::End("permission denied".to_owned())).unwrap();
        assert_eq!(next(&mut changes).await, Err(Trouble("permission denied".to_owned())));
    }
}
