//! Stream of an election's leaders: the current leader with every value that it proclaims, and each later leader.

use std::collections::VecDeque;
use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, stream};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::v3electionpb::LeaderResponse;
use quorate_proto::{EncodedKeyValue, etcdserverpb as plain};
use tonic::Status;

use super::contender::first_kv;
use super::local_client::{LocalClient, WatchStream, WatchUpdate, watch_key};
use super::request;
use crate::status;

pub(super) type LeaderStream = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

pub(super) async fn start(client: LocalClient, name: &[u8]) -> Result<LeaderStream, Status> {
    let mut observer = Observer {
        client,
        prefix: request::prefix(name),
        state: LeaderState::Unknown,
        last: (Bytes::new(), 0),
        pending: VecDeque::new(),
    };
    // Before the response, so that the audit log has a refusal.
    observer.find_leader().await?;
    // The connection drives this stream, so a slow client exerts backpressure.
    Ok(Box::pin(stream::unfold(Some(observer), |observer| async move {
        let mut observer = observer?;
        match observer.next().await {
            Ok(leader) => Some((Ok(leader), Some(observer))),
            Err(status) => Some((Err(status::erase_code(status)), None)),
        }
    })))
}

struct Observer {
    client: LocalClient,
    prefix: Bytes,
    state: LeaderState,
    /// Key and mod revision of the last leader sent to the client. Prevents a duplicate when a compaction cancels the
    /// watch and the leader is looked up again.
    last: (Bytes, i64),
    /// Unsent leader updates from the last watch response.
    pending: VecDeque<LeaderResponse>,
}

enum LeaderState {
    /// The current leader must be looked up.
    Unknown,
    /// The election has no leader. The contender that puts the next key wins.
    Vacant(WatchStream),
    Elected(WatchStream),
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            if let Some(leader) = self.pending.pop_front() {
                return Ok(leader);
            }
            match &mut self.state {
                LeaderState::Unknown => self.find_leader().await?,
                LeaderState::Vacant(watch) => match watch.next().await? {
                    WatchUpdate::Events(response) => self.on_candidate_events(response).await?,
                    WatchUpdate::Compacted => self.state = LeaderState::Unknown,
                },
                LeaderState::Elected(watch) => match watch.next().await? {
                    WatchUpdate::Events(response) => self.on_leader_events(response),
                    WatchUpdate::Compacted => self.state = LeaderState::Unknown,
                },
            }
        }
    }

    async fn find_leader(&mut self) -> Result<(), Status> {
        let found = self.client.txn(request::leader(&self.prefix)).await?;
        let revision = found.header.map(|header| header.revision).unwrap_or_default();
        match first_kv(&found, 0)? {
            Some(leader) => self.follow(found.header, leader, revision + 1).await,
            None => {
                let range_end = quorate_format::prefix_end(&self.prefix);
                let candidates =
                    plain::WatchCreateRequest { range_end, ..watch_key(self.prefix.clone(), revision + 1) };
                self.state = LeaderState::Vacant(self.client.watch(vec![candidates]).await?);
                Ok(())
            }
        }
    }

    async fn on_candidate_events(&mut self, response: plain::WatchResponse) -> Result<(), Status> {
        let header = response.header;
        let put = response.events.into_iter().find(|event| event.r#type() == EventType::Put);
        let Some(leader) = put.and_then(|event| event.kv) else { return Ok(()) };
        let revision = leader.mod_revision;
        self.follow(header.map(|header| convert_header(header, revision)), leader, revision + 1).await
    }

    /// Queues a response for `leader`, and watches its key from revision `next`.
    async fn follow(&mut self, header: Option<pb::ResponseHeader>, leader: KeyValue, next: i64) -> Result<(), Status> {
        self.state = LeaderState::Elected(self.client.watch(vec![watch_key(leader.key.clone(), next)]).await?);
        self.add(header, &leader);
        Ok(())
    }

    fn on_leader_events(&mut self, response: plain::WatchResponse) {
        let header = response.header.map(|header| convert_header(header, header.revision));
        for event in response.events {
            match event.r#type() {
                EventType::Put => self.add(header, &event.kv.unwrap_or_default()),
                EventType::Delete => {
                    self.state = LeaderState::Unknown;
                    return;
                }
            }
        }
    }

    fn add(&mut self, header: Option<pb::ResponseHeader>, leader: &KeyValue) {
        let version = (leader.key.clone(), leader.mod_revision);
        if self.last != version {
            self.last = version;
            self.pending.push_back(LeaderResponse { header, kv: Some(EncodedKeyValue::from(leader)) });
        }
    }
}

fn convert_header(header: plain::ResponseHeader, revision: i64) -> pb::ResponseHeader {
    let plain::ResponseHeader { cluster_id, member_id, revision: _, raft_term } = header;
    pb::ResponseHeader { cluster_id, member_id, revision, raft_term }
}
