//! This member's side of all connections.

use std::sync::atomic::{AtomicBool, Ordering};

use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use quorate_consensus::CLUSTER_ID_HEADER;
use quorate_member::takeover::EtcdVersion;
use quorate_telemetry::throttle::Throttle;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::space::SnapshotPause;
use super::{Error, Event, Options};
use crate::message::{Kind, Message};

pub const FROM_HEADER: &str = "x-server-from";
pub const TO_HEADER: &str = "x-raft-to";
pub const URLS_HEADER: &str = "x-peerurls";
pub const VERSION_HEADER: &str = "x-server-version";
const MIN_VERSION_HEADER: &str = "x-min-cluster-version";
/// Marks the requests and responses of Quorate.
pub const QUORATE_HEADER: &str = "x-quorate-mixed";
/// The position of the finalize entry.
pub const FINALIZED_HEADER: &str = "x-quorate-finalized";

pub struct Local {
    pub options: Options,
    pub events: mpsc::Sender<Event>,
    pub stop: CancellationToken,
    pub refusal_warnings: Throttle,
    pub has_full_disk: watch::Sender<bool>,
    pub snapshot_pause: SnapshotPause,
    /// Whether any connection has come from or led to an etcd member.
    pub has_met_etcd: AtomicBool,
    /// Empty until this member has applied its own addition.
    urls: Mutex<String>,
}

/// The server at the other end of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Server {
    pub is_quorate: bool,
    pub version: EtcdVersion,
}

impl Local {
    pub fn new(options: Options, events: mpsc::Sender<Event>) -> Self {
        Self {
            options: Options { dial: options.dial.with_http1(), ..options },
            events,
            stop: CancellationToken::new(),
            refusal_warnings: Throttle::default(),
            has_full_disk: watch::Sender::new(false),
            snapshot_pause: SnapshotPause::default(),
            has_met_etcd: AtomicBool::new(false),
            urls: Mutex::default(),
        }
    }

    pub fn id(&self) -> u64 {
        self.options.identity.member_id
    }

    pub fn set_urls(&self, urls: &[String]) {
        // etcd splits the header at commas, and panics if a part isn't a URL.
        let urls: Vec<&str> = urls.iter().map(String::as_str).filter(|url| !url.contains(',')).collect();
        *self.urls.lock() = urls.join(",");
    }

    /// Adds the headers that identify this member to a request or response.
    pub fn add_headers(&self, headers: &mut HeaderMap) {
        let version = self.options.state.borrow().etcd_version;
        set_header(headers, CLUSTER_ID_HEADER, &hex(self.options.identity.cluster_id));
        set_header(headers, FROM_HEADER, &hex(self.id()));
        set_header(headers, URLS_HEADER, &self.urls.lock());
        set_header(headers, VERSION_HEADER, &version.to_string());
        set_header(headers, MIN_VERSION_HEADER, "3.0.0");
        set_header(headers, QUORATE_HEADER, "1");
    }

    pub fn is_own_cluster(&self, headers: &HeaderMap) -> bool {
        id_header(headers, CLUSTER_ID_HEADER) == Some(self.options.identity.cluster_id)
    }

    /// Checks the cluster and the version of a Raft request, or of a stream's response.
    pub fn identify(&self, headers: &HeaderMap) -> Result<Server, Error> {
        if !self.is_own_cluster(headers) {
            return Err(Error::OtherCluster);
        }
        let (is_quorate, reported) = (headers.contains_key(QUORATE_HEADER), header(headers, VERSION_HEADER));
        match EtcdVersion::parse(reported).filter(|version| version.is_supported()) {
            Some(version) => {
                self.has_met_etcd.fetch_or(!is_quorate, Ordering::SeqCst);
                Ok(Server { is_quorate, version })
            }
            None => Err(Error::Version(reported.to_owned())),
        }
    }

    /// Passes a message to Raft. Its `from` may differ from the sender, because followers forward some messages.
    pub async fn deliver(&self, message: Message) -> Result<(), Error> {
        match message.kind() {
            _ if message.to != self.id() => return Err(Error::OtherMember),
            Kind::Snap => return Err(Error::Invalid("a snapshot came without its database")),
            Kind::Local => {}
            _ => self.report(Event::Message(Message { snapshot: None, ..message })).await,
        }
        Ok(())
    }

    /// Waits until the event is queued, or Raft has stopped.
    pub async fn report(&self, event: Event) {
        let _ = self.stop.run_until_cancelled(self.events.send(event)).await;
    }
}

/// Returns an empty string if the header is missing.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| str::from_utf8(value.as_bytes()).ok()).unwrap_or_default()
}

pub fn id_header(headers: &HeaderMap, name: &str) -> Option<u64> {
    u64::from_str_radix(header(headers, name), 16).ok()
}

/// Skips a value that HTTP can't carry.
pub fn set_header(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

pub fn hex(id: u64) -> String {
    format!("{id:x}")
}
