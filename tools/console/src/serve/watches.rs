//! Watches shared between open pages. They use one connection, and each is cancelled when its last page closes.

use std::cell::RefCell;
use std::rc::Rc;

use quorate_client::Error;
use quorate_client::key_range::KeyRange;
use quorate_client::watch_stream::WatchStream;
use quorate_proto::etcdserverpb::WatchCreateRequest;
use quorate_proto::mvccpb::Event;
use tokio::sync::broadcast;
use tokio::task::spawn_local;

use crate::read::Cluster;

/// Number of watch responses buffered per page. A page that lags further misses events.
const CHANNEL_CAPACITY: usize = 256;

/// A message from a watch to its subscribers.
#[derive(Clone, Debug)]
pub(super) enum WatchMessage {
    Events(Rc<Vec<Event>>),
    /// The watch failed or was cancelled, for this reason.
    End(String),
}

#[derive(Default)]
pub(super) struct Watches {
    /// The active watches, each with its key range and its broadcast channel. The senders are weak, so that a channel
    /// closes when the task that reads its watch exits.
    open: RefCell<Vec<(KeyRange, broadcast::WeakSender<WatchMessage>)>>,
}

impl Watches {
    /// Subscribes to events in `range`. A shared watch may also deliver events for other keys. If the caller reads the
    /// range after this call, it misses no event.
    pub(super) async fn subscribe(
        &self,
        cluster: &Cluster,
        range: KeyRange,
    ) -> Result<broadcast::Receiver<WatchMessage>, Error> {
        if let Some(shared) = self.find(&range) {
            return Ok(shared);
        }
        // Start the watch right after the current revision. The caller reads the keys only later, so no change can fall
        // between its read and the watch.
        let (_, revision) = cluster.get(&range.key, 0).await?;
        let KeyRange { key, range_end } = range.clone();
        let mut stream = WatchStream::with_failover(cluster.client());
        let start_revision = revision + 1;
        stream.add(WatchCreateRequest { key, range_end, start_revision, ..Default::default() }, Vec::new());
        let (sender, receiver) = broadcast::channel(CHANNEL_CAPACITY);
        self.open.borrow_mut().push((range, sender.downgrade()));
        spawn_local(forward(stream, sender));
        Ok(receiver)
    }

    /// Finds a watch that includes the range.
    fn find(&self, range: &KeyRange) -> Option<broadcast::Receiver<WatchMessage>> {
        let mut open = self.open.borrow_mut();
        open.retain(|(_, changes)| changes.upgrade().is_some_and(|changes| changes.receiver_count() > 0));
        let (_, changes) = open.iter().find(|(wider, _)| wider.includes(range))?;
        Some(changes.upgrade()?.subscribe())
    }
}

/// Broadcasts watch responses until no subscriber is left.
async fn forward(mut stream: WatchStream, changes: broadcast::Sender<WatchMessage>) {
    loop {
        let update = tokio::select! {
            update = stream.next() => update,
            () = changes.closed() => return,
        };
        let change = match update {
            Ok(update) => match update.cancel_reason {
                Some(reason) => WatchMessage::End(reason),
                None => WatchMessage::Events(Rc::new(update.response.events)),
            },
            Err(error) => WatchMessage::End(error.explanation()),
        };
        let is_last = matches!(change, WatchMessage::End(_));
        // An error means that the last page was closed.
        if changes.send(change).is_err() || is_last {
            return;
        }
    }
}
