//! A watch stream to a member. Several watchers share it, and some join while it has a backlog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_store::Store;
use quorate_store::watch::{Cursor, Filters, Range, WatchBatch, WatchSpec};
use tokio::sync::mpsc;

use crate::checks::history::Change;

/// Length of the client's pause before it creates a watch, in multiples of the time it takes to read one message.
/// Events pile up meanwhile, so the new watch joins a stream that is lagging.
const PAUSED_MESSAGES: u32 = 10;

pub enum Request {
    /// Creates a watch with the client-side ID `watch`.
    Create {
        watch: u64,
        range: Range,
        start_revision: i64,
    },
    Cancel {
        watch: u64,
    },
}

/// A message from the stream to one watcher.
pub enum Notification {
    /// Changes, each with its revision.
    Changes(Vec<(i64, Change)>),
    /// A progress notification, or the header of events: all events up to this revision were delivered.
    Progress(i64),
    /// The header of the response to a creation: the watcher has no events up to this revision.
    Created(i64),
    /// The watcher's next revision is compacted. This is the compact revision.
    Compacted(i64),
    /// The member's store is corrupt. The watcher can resume on another member.
    Corrupt,
    Failed(String),
}

/// Runs a watch stream until `requests` is closed, and passes its messages to `notify`. `read_delay` is the client's
/// processing time per message.
pub async fn serve(
    store: Store,
    mut requests: mpsc::Receiver<Request>,
    read_delay: Duration,
    notify: impl Fn(u64, Notification),
) {
    let mut cursor = Cursor::new(store.watch(), Arc::new(store.clone()));
    // Maps the cursor's watch IDs to the client-side IDs.
    let mut watches = BTreeMap::new();
    loop {
        // As after a read of each watcher's prefix, and then a progress request.
        for (id, watch) in &watches {
            cursor.report_progress(*id, true).into_iter().for_each(|at| notify(*watch, Notification::Progress(at)));
        }
        if let Some(revision) = cursor.progress() {
            watches.values().for_each(|watch| notify(*watch, Notification::Progress(revision)));
        }
        let request = if cursor.has_work() {
            match requests.try_recv() {
                Err(mpsc::error::TryRecvError::Disconnected) => return,
                received => received.ok(),
            }
        } else {
            tokio::select! {
                biased;
                request = requests.recv() => match request {
                    Some(request) => Some(request),
                    None => return,
                },
                () = cursor.woken() => None,
            }
        };
        if let Some(request) = request {
            if matches!(request, Request::Create { .. }) {
                tokio::time::sleep(PAUSED_MESSAGES * read_delay).await;
            }
            handle_request(&mut cursor, &mut watches, request, &notify);
            continue;
        }
        let batches = match cursor.advance().await {
            Ok(batches) => batches,
            Err(error) => {
                let is_corrupt = store.corruption().reason().is_some();
                let notification =
                    || if is_corrupt { Notification::Corrupt } else { Notification::Failed(error.to_string()) };
                return watches.values().for_each(|watch| notify(*watch, notification()));
            }
        };
        for batch in batches {
            let header = match batch {
                WatchBatch::Events { revision, .. } => Some(Notification::Progress(revision)),
                WatchBatch::Compacted { .. } => None,
            };
            let (id, notification) = to_notification(batch);
            if let Some(watch) = watches.get(&id) {
                [notification].into_iter().chain(header).for_each(|notification| notify(*watch, notification));
            }
        }
        tokio::time::sleep(read_delay).await;
    }
}

fn handle_request(
    cursor: &mut Cursor,
    watches: &mut BTreeMap<i64, u64>,
    request: Request,
    notify: &impl Fn(u64, Notification),
) {
    match request {
        Request::Create { watch, range, start_revision } => {
            let spec =
                WatchSpec { range, start_revision, filters: Filters::default(), prev_kv: false, fragment: false };
            match cursor.watch(0, spec) {
                Ok(created) => {
                    watches.insert(created.watch_id, watch);
                    notify(watch, Notification::Created(created.revision));
                }
                Err(error) => notify(watch, Notification::Failed(error.to_string())),
            }
        }
        Request::Cancel { watch } => {
            watches.retain(|id, known| {
                let is_cancelled = *known == watch;
                if is_cancelled {
                    cursor.cancel(*id);
                }
                !is_cancelled
            });
        }
    }
}

/// Converts a watch batch to its server-side watch ID and a notification.
fn to_notification(batch: WatchBatch) -> (i64, Notification) {
    match batch {
        WatchBatch::Events { watch_id, events, .. } => {
            let changes = events.iter().map(|event| Ok((event.revision, Change::decode(event.kind, &event.kv)?)));
            (watch_id, changes.collect::<Result<_, String>>().map_or_else(Notification::Failed, Notification::Changes))
        }
        WatchBatch::Compacted { watch_id, compact_revision } => (watch_id, Notification::Compacted(compact_revision)),
    }
}
