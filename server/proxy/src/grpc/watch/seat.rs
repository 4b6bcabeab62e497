//! State that connects a client's watcher with its broadcast.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::served::etcdserverpb as pb;
use tokio::sync::mpsc;
use tonic::Status;

use super::broadcast::Broadcast;

/// Parameters of a watch. Watchers with equal parameters and the same user can share a broadcast.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Interest {
    /// Key in the cluster, with the namespace.
    pub key: Bytes,
    pub range_end: Bytes,
    /// Sorted and without duplicates.
    pub filters: Vec<i32>,
    pub prev_kv: bool,
    pub progress_notify: bool,
    /// gRPC metadata for the upstream watch: the auth token, and whether a leader is required.
    pub headers: Vec<(&'static str, String)>,
}

impl Interest {
    /// Returns whether the client wants its stream to end when the member has no leader.
    pub fn needs_leader(&self) -> bool {
        self.headers.iter().any(|(name, value)| *name == "hasleader" && value == "true")
    }
}

/// State of one watcher, shared by the client's stream and the broadcast.
#[derive(Debug)]
pub(super) struct Seat {
    /// Unique within the process, unlike the watch ID, which clients may reuse.
    pub number: u64,
    has_left: AtomicBool,
    wants_progress: AtomicBool,
    at: Mutex<Weak<Broadcast>>,
}

impl Seat {
    pub fn new() -> Arc<Self> {
        static NUMBERS: AtomicU64 = AtomicU64::new(0);
        Arc::new(Self {
            number: NUMBERS.fetch_add(1, Ordering::Relaxed),
            has_left: AtomicBool::new(false),
            wants_progress: AtomicBool::new(false),
            at: Mutex::default(),
        })
    }

    pub fn leave(&self) {
        self.has_left.store(true, Ordering::Release);
        self.wake();
    }

    pub fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Acquire)
    }

    /// Requests a [`What::Progress`] message.
    pub fn want_progress(&self) {
        self.wants_progress.store(true, Ordering::Release);
        self.wake();
    }

    pub fn wants_progress(&self) -> bool {
        self.wants_progress.load(Ordering::Acquire)
    }

    pub fn got_progress(&self) {
        self.wants_progress.store(false, Ordering::Release);
    }

    pub fn sit(&self, broadcast: &Arc<Broadcast>) {
        *self.at.lock() = Arc::downgrade(broadcast);
        // The watcher may have been cancelled, or have requested progress, while it moved to this broadcast.
        broadcast.wake();
    }

    fn wake(&self) {
        let broadcast = self.at.lock().upgrade();
        if let Some(broadcast) = broadcast {
            broadcast.wake();
        }
    }
}

/// A watcher that receives a broadcast's messages.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub seat: Arc<Seat>,
    /// First revision whose events this watcher gets. 0 means all events after its creation.
    pub from: i64,
    /// Whether the watcher was sent its `created` response.
    pub is_announced: bool,
    /// Queue of the client's stream.
    pub deliveries: mpsc::Sender<Delivery>,
}

#[derive(Debug)]
pub(super) struct Delivery {
    pub seat: u64,
    pub what: What,
}

#[derive(Debug, Clone)]
pub(super) enum What {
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
