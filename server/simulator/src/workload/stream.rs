//! A watch stream to a member. Several watchers share it, and some join while it has a backlog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_store::Store;
use quorate_store::watch::{Batch, Cursor, Filters, Interest, Range};
use tokio::sync::mpsc;

use crate::checks::ledger::Change;

/// Before a watcher joins, the client stops reading for this many message delays, so that the stream usually has a
/// backlog.
const PAUSED_MESSAGES: u32 = 10;

pub enum Request {
    /// Creates a watch with the client-side ID `watch`.
    Begin {
        watch: u64,
        range: Range,
        start_revision: i64,
    },
    End {
        watch: u64,
    },
}

/// A message from the stream to one watcher.
pub enum News {
    /// Changes, each with its revision.
    Changes(Vec<(i64, Change)>),
    /// A progress notification: all events up to this revision were delivered.
    Progress(i64),
    /// The watcher's next revision is compacted. This is the compact revision.
    Compacted(i64),
    /// The member's store is corrupt. The watcher can resume on another member.
    Damaged,
    Failed(String),
}

/// Runs a watch stream until `requests` is closed, and passes its messages to `tell`. `pace` is the client's processing
/// time per message.
pub async fn serve(store: Store, mut requests: mpsc::Receiver<Request>, pace: Duration, tell: impl Fn(u64, News)) {
    let mut cursor = Cursor::new(store.watch(), Arc::new(store.clone()));
    // Maps the cursor's watch IDs to the client-side IDs.
    let mut watches = BTreeMap::new();
    loop {
        if let Some(revision) = cursor.progress() {
            watches.values().for_each(|watch| tell(*watch, News::Progress(revision)));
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
            if matches!(request, Request::Begin { .. }) {
                tokio::time::sleep(PAUSED_MESSAGES * pace).await;
            }
            take(&mut cursor, &mut watches, request, &tell);
            continue;
        }
        let batches = match cursor.advance().await {
            Ok(batches) => batches,
            Err(error) => {
                let is_damaged = store.damage().found().is_some();
                let news = || if is_damaged { News::Damaged } else { News::Failed(error.to_string()) };
                return watches.values().for_each(|watch| tell(*watch, news()));
            }
        };
        for batch in batches {
            let (id, news) = read(batch);
            if let Some(watch) = watches.get(&id) {
                tell(*watch, news);
            }
        }
        tokio::time::sleep(pace).await;
    }
}

fn take(cursor: &mut Cursor, watches: &mut BTreeMap<i64, u64>, request: Request, tell: &impl Fn(u64, News)) {
    match request {
        Request::Begin { watch, range, start_revision } => {
            let interest = Interest {
                range,
                start_revision,
                filters: Filters::default(),
                prev_kv: false,
                fragment: false,
                progress_notify: false,
            };
            match cursor.watch(0, interest) {
                Ok(created) => drop(watches.insert(created.watch_id, watch)),
                Err(refusal) => tell(watch, News::Failed(refusal.to_string())),
            }
        }
        Request::End { watch } => {
            watches.retain(|id, known| {
                let has_ended = *known == watch;
                if has_ended {
                    cursor.cancel(*id);
                }
                !has_ended
            });
        }
    }
}

/// Converts a batch to its watch ID in the cursor and a notification.
fn read(batch: Batch) -> (i64, News) {
    match batch {
        Batch::Events { watch_id, events, .. } => {
            let changes = events.iter().map(|event| Ok((event.revision(), Change::of(event.event())?)));
            (watch_id, changes.collect::<Result<_, String>>().map_or_else(News::Failed, News::Changes))
        }
        Batch::Compacted { watch_id, compact_revision } => (watch_id, News::Compacted(compact_revision)),
    }
}
