//! Observes an election: yields the current leader, its proclamations, and each later leader.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::key_range::KeyRange;
use quorate_client::watch_stream::WatchStream;
use quorate_client::{Client, Error};
use quorate_proto::etcdserverpb::range_request::SortOrder;
use quorate_proto::etcdserverpb::{RangeResponse, ResponseHeader, WatchCreateRequest, WatchResponse};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::mvccpb::event::EventType;
use tokio::time::Instant;

use super::contender::{first_by_creation, queue_range};

/// Effectively no timeout: an observer waits until the cluster is available.
const UNBOUNDED_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

pub(in crate::command) struct ElectionObserver {
    client: Client,
    range: KeyRange,
    state: LeaderState,
    /// Key and mod revision of the last reported leader. If a compaction cancels the watch, the leader is looked up
    /// again, and this prevents reporting it twice.
    last: (Bytes, i64),
    /// Results that `next` hasn't returned yet. One watch response can have several.
    pending: VecDeque<RangeResponse>,
}

enum LeaderState {
    /// The current leader must be looked up.
    Unknown,
    /// There is no leader. The next key created under the prefix wins the election.
    Vacant(WatchStream),
    Elected(WatchStream),
}

impl ElectionObserver {
    pub(in crate::command) fn new(client: Client, name: &[u8]) -> Self {
        let last = (Bytes::new(), 0);
        Self { client, range: queue_range(name), state: LeaderState::Unknown, last, pending: VecDeque::new() }
    }

    /// Returns the next leader or proclamation, or `None` if the server has ended the watch.
    pub(in crate::command) async fn next(&mut self) -> Result<Option<RangeResponse>, Error> {
        loop {
            if let Some(leader) = self.pending.pop_front() {
                return Ok(Some(leader));
            }
            let (stream, has_leader) = match &mut self.state {
                LeaderState::Unknown => {
                    self.find_leader().await?;
                    continue;
                }
                LeaderState::Vacant(stream) => (stream, false),
                LeaderState::Elected(stream) => (stream, true),
            };
            let update = stream.next().await?;
            match (has_leader, update.response.compact_revision != 0) {
                (_, true) => self.state = LeaderState::Unknown,
                _ if update.cancel_reason.is_some() => return Ok(None),
                (true, false) => self.on_leader_events(update.response),
                (false, false) => self.on_candidate_events(update.response),
            }
        }
    }

    async fn find_leader(&mut self) -> Result<(), Error> {
        let oldest = first_by_creation(&self.range, SortOrder::Ascend);
        let found = self.client.call_until(oldest, Instant::now() + UNBOUNDED_TIMEOUT).await?;
        let header = found.header.unwrap_or_default();
        match found.kvs.into_iter().next() {
            Some(leader) => self.follow(header, leader),
            None => self.state = LeaderState::Vacant(self.watch(self.range.clone(), header.revision + 1)),
        }
        Ok(())
    }

    fn on_candidate_events(&mut self, response: WatchResponse) {
        let put = response.events.into_iter().find(|event| event.r#type() == EventType::Put);
        if let Some(leader) = put.and_then(|event| event.kv) {
            let revision = leader.mod_revision;
            self.follow(ResponseHeader { revision, ..response.header.unwrap_or_default() }, leader);
        }
    }

    /// Reports a leader, and watches its key.
    fn follow(&mut self, header: ResponseHeader, leader: KeyValue) {
        let key = KeyRange::single(leader.key.clone());
        self.state = LeaderState::Elected(self.watch(key, header.revision + 1));
        self.add(Some(header), leader);
    }

    fn on_leader_events(&mut self, response: WatchResponse) {
        for event in response.events {
            match event.r#type() {
                EventType::Put => self.add(response.header, event.kv.unwrap_or_default()),
                EventType::Delete => {
                    self.state = LeaderState::Unknown;
                    return;
                }
            }
        }
    }

    fn add(&mut self, header: Option<ResponseHeader>, leader: KeyValue) {
        let version = (leader.key.clone(), leader.mod_revision);
        if self.last != version {
            self.last = version;
            self.pending.push_back(RangeResponse { header, kvs: vec![leader], ..Default::default() });
        }
    }

    fn watch(&self, range: KeyRange, start_revision: i64) -> WatchStream {
        let KeyRange { key, range_end } = range;
        let mut stream = WatchStream::with_failover(self.client.clone());
        stream.add(WatchCreateRequest { key, range_end, start_revision, ..Default::default() }, Vec::new());
        stream
    }
}
