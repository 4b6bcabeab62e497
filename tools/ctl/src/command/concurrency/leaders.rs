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

use super::contender::{contenders, first_by_creation};

/// Effectively no timeout: an observer waits until the cluster is available.
const PATIENCE: Duration = Duration::from_secs(365 * 24 * 3600);

pub(in crate::command) struct Leaders {
    client: Client,
    range: KeyRange,
    stage: Stage,
    /// Key and revision of the last result, to drop the duplicate that a lookup after a compaction can return.
    last: (Bytes, i64),
    /// Results that `next` hasn't returned yet. One watch response can have several.
    pending: VecDeque<RangeResponse>,
}

enum Stage {
    /// The current leader must be looked up.
    Lost,
    /// There is no leader. The next key created under the prefix wins the election.
    Vacant(WatchStream),
    Led(WatchStream),
}

impl Leaders {
    pub(in crate::command) fn of(client: Client, name: &[u8]) -> Self {
        let last = (Bytes::new(), 0);
        Self { client, range: contenders(name), stage: Stage::Lost, last, pending: VecDeque::new() }
    }

    /// Returns the next leader or proclamation, or `None` if the server has ended the watch.
    pub(in crate::command) async fn next(&mut self) -> Result<Option<RangeResponse>, Error> {
        loop {
            if let Some(leader) = self.pending.pop_front() {
                return Ok(Some(leader));
            }
            let (stream, is_led) = match &mut self.stage {
                Stage::Lost => {
                    self.find_leader().await?;
                    continue;
                }
                Stage::Vacant(stream) => (stream, false),
                Stage::Led(stream) => (stream, true),
            };
            let happening = stream.next().await?;
            match (is_led, happening.response.compact_revision != 0) {
                (_, true) => self.stage = Stage::Lost,
                _ if happening.cancel_reason.is_some() => return Ok(None),
                (true, false) => self.changes_of(happening.response),
                (false, false) => self.first_of(happening.response),
            }
        }
    }

    async fn find_leader(&mut self) -> Result<(), Error> {
        let oldest = first_by_creation(&self.range, SortOrder::Ascend);
        let found = self.client.call_until(oldest, Instant::now() + PATIENCE).await?;
        let header = found.header.unwrap_or_default();
        match found.kvs.into_iter().next() {
            Some(leader) => self.follow(header, leader),
            None => self.stage = Stage::Vacant(self.watch(self.range.clone(), header.revision + 1)),
        }
        Ok(())
    }

    fn first_of(&mut self, response: WatchResponse) {
        let put = response.events.into_iter().find(|event| event.r#type() == EventType::Put);
        if let Some(leader) = put.and_then(|event| event.kv) {
            let revision = leader.mod_revision;
            self.follow(ResponseHeader { revision, ..response.header.unwrap_or_default() }, leader);
        }
    }

    /// Reports a leader, and watches its key.
    fn follow(&mut self, header: ResponseHeader, leader: KeyValue) {
        let key = KeyRange::single(leader.key.clone());
        self.stage = Stage::Led(self.watch(key, header.revision + 1));
        self.add(Some(header), leader);
    }

    fn changes_of(&mut self, response: WatchResponse) {
        for event in response.events {
            match event.r#type() {
                EventType::Put => self.add(response.header, event.kv.unwrap_or_default()),
                EventType::Delete => {
                    self.stage = Stage::Lost;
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
