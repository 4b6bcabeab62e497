//! State shared between a client's watcher and its [`Broadcast`], the upstream watch that feeds it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::served::etcdserverpb as pb;
use tokio::sync::mpsc;
use tonic::Status;

use super::broadcast::Broadcast;

/// Parameters of a watch. Watchers with equal parameters and the same user can share one upstream watch.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct WatchSpec {
    /// Key in the cluster, with the namespace.
    pub key: Bytes,
    pub range_end: Bytes,
    /// Sorted and without duplicates.
    pub filters: Vec<i32>,
    pub prev_kv: bool,
    pub progress_notify: bool,
    /// The proxy joins the fragments again, but a member sends the largest revisions only in that form.
    pub fragment: bool,
    /// gRPC metadata for the upstream watch: the auth token, and whether a leader is required.
    pub headers: Vec<(&'static str, String)>,
}

impl WatchSpec {
    /// Returns whether the client wants its stream to end when the member has no leader.
    pub fn needs_leader(&self) -> bool {
        self.headers.iter().any(|(name, value)| *name == "hasleader" && value == "true")
    }
}

/// State of one watcher, shared by the client's stream and the broadcast.
#[derive(Debug)]
pub(super) struct WatcherHandle {
    /// Unique within the process, unlike the watch ID, which clients may reuse.
    pub number: u64,
    is_cancelled: AtomicBool,
    wants_progress: AtomicBool,
    broadcast: Mutex<Weak<Broadcast>>,
}

impl WatcherHandle {
    pub fn new() -> Arc<Self> {
        static NUMBERS: AtomicU64 = AtomicU64::new(0);
        Arc::new(Self {
            number: NUMBERS.fetch_add(1, Ordering::Relaxed),
            is_cancelled: AtomicBool::new(false),
            wants_progress: AtomicBool::new(false),
            broadcast: Mutex::default(),
        })
    }

    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Release);
        self.wake();
    }

    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Acquire)
    }

    /// Requests a [`Notification::Progress`] message.
    pub fn request_progress(&self) {
        self.wants_progress.store(true, Ordering::Release);
        self.wake();
    }

    pub fn wants_progress(&self) -> bool {
        self.wants_progress.load(Ordering::Acquire)
    }

    pub fn clear_progress_request(&self) {
        self.wants_progress.store(false, Ordering::Release);
    }

    pub fn attach(&self, broadcast: &Arc<Broadcast>) {
        *self.broadcast.lock() = Arc::downgrade(broadcast);
        // The watcher may have been cancelled, or have requested progress, while it moved to this broadcast.
        broadcast.wake();
    }

    fn wake(&self) {
        let broadcast = self.broadcast.lock().upgrade();
        if let Some(broadcast) = broadcast {
            broadcast.wake();
        }
    }
}

/// A watcher that receives a broadcast's messages.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub handle: Arc<WatcherHandle>,
    /// First revision whose events this watcher gets. 0 means all events after its creation.
    pub from: i64,
    /// Whether the watcher was sent its `created` response.
    pub created_sent: bool,
    /// Queue of the client's stream.
    pub deliveries: mpsc::Sender<Delivery>,
}

#[derive(Debug)]
pub(super) struct Delivery {
    pub watcher_number: u64,
    pub notification: Notification,
}

#[derive(Debug, Clone)]
pub(super) enum Notification {
    Created(Option<pb::ResponseHeader>),
    /// Events from revision `from` on, a periodic progress message, or the cancellation of the watcher.
    Message {
        message: Arc<pb::WatchResponse>,
        from: i64,
    },
    /// All events up to the header's revision were delivered.
    Progress(Option<pb::ResponseHeader>),
    /// The client's stream ends with this status.
    Failed(Status),
}
