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

use super::caller::{Caller, Seen, Watching, changes};
use super::contender::first_pair;
use super::request;
use crate::status;

pub(super) type Leaders = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

pub(super) fn start(caller: Caller, name: &[u8]) -> Leaders {
    let observer = Observer {
        caller,
        prefix: request::prefix(name),
        stage: Stage::Lost,
        last: (Bytes::new(), 0),
        pending: VecDeque::new(),
    };
    // The connection drives this stream, so a slow client exerts backpressure.
    Box::pin(stream::unfold(Some(observer), |observer| async move {
        let mut observer = observer?;
        match observer.next().await {
            Ok(leader) => Some((Ok(leader), Some(observer))),
            Err(status) => Some((Err(status::of_inner_call(status)), None)),
        }
    }))
}

struct Observer {
    caller: Caller,
    prefix: Bytes,
    stage: Stage,
    /// Key and mod revision of the last leader that was sent. After a compaction, the search may find the same one again.
    last: (Bytes, i64),
    /// Unsent leader updates from the last watch response.
    pending: VecDeque<LeaderResponse>,
}

enum Stage {
    /// The current leader must be looked up.
    Lost,
    /// The election has no leader. The contender that puts the next key wins.
    Vacant(Watching),
    Led(Watching),
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            if let Some(leader) = self.pending.pop_front() {
                return Ok(leader);
            }
            match &mut self.stage {
                Stage::Lost => self.find_leader().await?,
                Stage::Vacant(watching) => match watching.next().await? {
                    Seen::Events(response) => self.first_of(response).await?,
                    Seen::Compacted => self.stage = Stage::Lost,
                },
                Stage::Led(watching) => match watching.next().await? {
                    Seen::Events(response) => self.changes_of(response),
                    Seen::Compacted => self.stage = Stage::Lost,
                },
            }
        }
    }

    async fn find_leader(&mut self) -> Result<(), Status> {
        let found = self.caller.txn(request::leader(&self.prefix)).await?;
        let revision = found.header.map(|header| header.revision).unwrap_or_default();
        match first_pair(&found, 0)? {
            Some(leader) => self.follow(found.header, leader, revision + 1).await,
            None => {
                let range_end = quorate_format::prefix_end(&self.prefix);
                let candidates = plain::WatchCreateRequest { range_end, ..changes(self.prefix.clone(), revision + 1) };
                self.stage = Stage::Vacant(self.caller.watch(vec![candidates]).await?);
                Ok(())
            }
        }
    }

    async fn first_of(&mut self, response: plain::WatchResponse) -> Result<(), Status> {
        let header = response.header;
        let put = response.events.into_iter().find(|event| event.r#type() == EventType::Put);
        let Some(leader) = put.and_then(|event| event.kv) else { return Ok(()) };
        let revision = leader.mod_revision;
        self.follow(header.map(|header| served(header, revision)), leader, revision + 1).await
    }

    /// Queues a response for `leader`, and watches its key from revision `next`.
    async fn follow(&mut self, header: Option<pb::ResponseHeader>, leader: KeyValue, next: i64) -> Result<(), Status> {
        self.stage = Stage::Led(self.caller.watch(vec![changes(leader.key.clone(), next)]).await?);
        self.add(header, &leader);
        Ok(())
    }

    fn changes_of(&mut self, response: plain::WatchResponse) {
        let header = response.header.map(|header| served(header, header.revision));
        for event in response.events {
            match event.r#type() {
                EventType::Put => self.add(header, &event.kv.unwrap_or_default()),
                EventType::Delete => {
                    self.stage = Stage::Lost;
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

fn served(header: plain::ResponseHeader, revision: i64) -> pb::ResponseHeader {
    let plain::ResponseHeader { cluster_id, member_id, revision: _, raft_term } = header;
    pb::ResponseHeader { cluster_id, member_id, revision, raft_term }
}
