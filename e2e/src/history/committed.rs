//! Reads the events of all revisions from a cluster.

use std::collections::HashMap;
use std::time::Duration;

use etcd_client::{Client, EventType, GetOptions, WatchOptions};
use serde::Deserialize;

use super::operation::Version;
use crate::Error;

/// Timeout for the watch to return all events up to the current revision.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Change of a key at a revision.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Event {
    pub revision: i64,
    pub key: String,
    /// New value, or `None` if the key was deleted.
    pub value: Option<String>,
}

impl Event {
    /// Returns `None` if the event has no key.
    pub fn from_watch(event: &etcd_client::Event) -> Option<Event> {
        let kv = event.kv()?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let value = (event.event_type() == EventType::Put).then(|| text(kv.value()));
        Some(Event { revision: kv.mod_revision(), key: text(kv.key()), value })
    }
}

/// All events in the order in which the watch returned them, and the last revision that they cover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Committed {
    pub events: Vec<Event>,
    pub revision: i64,
}

impl Committed {
    /// Reads all events of the keys with a prefix, with a watch from revision 1 to the current revision. Fails if the
    /// history has been compacted.
    pub async fn read(client: &mut Client, prefix: &str) -> Result<Committed, Error> {
        let now = client
            .get(prefix, Some(GetOptions::new().with_prefix().with_count_only()))
            .await
            .map_err(Error::client("reading the current revision"))?;
        let revision = now.header().map_or(0, |header| header.revision());
        // A watch never ends by itself, so write a marker key under the watched prefix. When the marker's event
        // arrives, all earlier events have been received.
        let marker = format!("{prefix}~end");
        client.put(marker.as_str(), "", None).await.map_err(Error::client("writing the end marker"))?;
        let read = Self::until_marker(client, prefix, &marker);
        let events = tokio::time::timeout(WATCH_TIMEOUT, read).await.map_err(|_| Error::Timeout {
            what: format!("the watch of all events up to revision {revision}"),
            waited_ms: WATCH_TIMEOUT.as_millis(),
            last: "an unfinished watch".into(),
        })??;
        Ok(Committed { events, revision })
    }

    async fn until_marker(client: &mut Client, prefix: &str, marker: &str) -> Result<Vec<Event>, Error> {
        let options = WatchOptions::new().with_prefix().with_start_revision(1);
        let mut stream = client.watch(prefix, Some(options)).await.map_err(Error::client("watching"))?;
        let mut events = Vec::new();
        while let Some(response) = stream.message().await.map_err(Error::client("reading the watch"))? {
            if response.canceled() {
                return Err(Error::Unexpected {
                    what: "a watch from revision 1 was cancelled".into(),
                    detail: response.cancel_reason().to_owned(),
                });
            }
            for event in response.events().iter().filter_map(Event::from_watch) {
                if event.key == marker {
                    return Ok(events);
                }
                events.push(event);
            }
        }
        Err(Error::Unexpected { what: "the watch ended early".into(), detail: format!("{} events", events.len()) })
    }

    /// Returns the events of each key in order.
    pub(super) fn by_key(&self) -> Versions<'_> {
        let mut keys: HashMap<&str, Vec<&Event>> = HashMap::new();
        for event in &self.events {
            keys.entry(&event.key).or_default().push(event);
        }
        Versions { keys }
    }
}

/// Events by key, sorted by revision.
pub(super) struct Versions<'a> {
    keys: HashMap<&'a str, Vec<&'a Event>>,
}

impl Versions<'_> {
    /// Returns the version that the key had at a revision.
    pub(super) fn at(&self, key: &str, revision: i64) -> Option<Version> {
        let events = self.keys.get(key)?;
        let newest = events.partition_point(|event| event.revision <= revision).checked_sub(1)?;
        let event = events[newest];
        Some(Version { value: event.value.clone()?, mod_revision: event.revision })
    }
}
