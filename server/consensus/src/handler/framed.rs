//! The receiver's side of framed connections.

use std::collections::VecDeque;
use std::future::ready;
use std::io;
use std::sync::Arc;

use futures::{SinkExt, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use quorate_proto::peer::request_frame::Request;
use quorate_proto::peer::response_frame::Response;
use quorate_proto::peer::{AppendRequest, AppendResponseFrame, ProposeOutcome, RequestFrame, ResponseFrame};
use tokio::sync::mpsc;

use super::PeerHandler;
use crate::native::read_index::Requester;
use crate::transport::forward::MAX_RPCS_IN_FLIGHT;
use crate::transport::framed::appends::{has_response, is_ping};
use crate::transport::framed::calls::MAX_CALLS;
use crate::transport::framed::keepalive::{until_silent, with_queued};
use crate::transport::framed::{Connection, split};

/// Number of responses after which they are sent, even if no client waits for them.
const MAX_BUFFERED_RESPONSES: usize = MAX_RPCS_IN_FLIGHT / 4;

impl PeerHandler<'_> {
    /// Serves a leader's appends until the connection ends or one is rejected.
    pub async fn serve_framed_appends(self, from: u64, connection: Connection) -> io::Result<()> {
        let (reader, writer) = split::<AppendRequest, AppendResponseFrame>(connection);
        let reader = reader.inspect_err(self.failure_counter(from));
        let reader = until_silent(reader, self.0.local().transport.timing());
        let (respond, ping_responses) = mpsc::channel(1);
        let reader = reader.try_filter(move |append| {
            if is_ping(append) {
                // Fails only if a response is already queued.
                let _ = respond.try_send(Ok(AppendResponseFrame::default()));
            }
            ready(!is_ping(append))
        });
        // Whether each append in openraft's bounded pipeline gets a response.
        let wanted = Arc::new(Mutex::new(VecDeque::new()));
        let appends = reader.enumerate().scan(wanted.clone(), |wanted, (number, append)| {
            ready(append.ok().inspect(|append| wanted.lock().push_back(has_response(append, number == 0))))
        });
        let responses = self.append_stream(appends).try_filter(move |_| ready(wanted.lock().pop_front() == Some(true)));
        let frames = responses
            .map_ok(|response| AppendResponseFrame { response: Some(response), has_readers: self.0.has_readers() });
        with_queued(frames.map_err(io::Error::other), ping_responses).forward(writer).await
    }

    /// Serves the calls of member `from` until the connection ends or that member is removed.
    pub async fn serve_framed_calls(self, from: u64, connection: Connection) -> io::Result<()> {
        let (reader, mut writer) = split::<RequestFrame, ResponseFrame>(connection);
        let reader = reader.inspect_err(self.failure_counter(from));
        let reader = until_silent(reader, self.0.local().transport.timing());
        let mut responses = reader.map_ok(|frame| self.respond(from, frame)).try_buffer_unordered(MAX_CALLS);
        let mut buffered = 0;
        while let Some(frame) = responses.try_next().await? {
            let is_due = !may_wait(&frame) || buffered >= MAX_BUFFERED_RESPONSES;
            writer.feed(frame).await?;
            buffered += 1;
            if is_due {
                writer.flush().await?;
                buffered = 0;
            }
        }
        Ok(())
    }

    /// Keeps the connection, to forward requests to the leader `from` if this member can't dial it.
    pub async fn accept_reverse_connection(self, from: u64, connection: Connection) -> io::Result<()> {
        self.0.local().transport.accept_reverse_connection(from, connection).await
    }

    /// Opens a reverse connection to each follower whenever this member leads. Never returns.
    pub async fn keep_reverse_connections<F: Future<Output = ()>>(self, serve: impl Fn(Connection) -> F) {
        self.0.local().transport.keep_reverse_connections(serve).await;
    }

    /// Returns a function that counts undecodable frames. As in etcd, a closed connection doesn't count.
    fn failure_counter(self, from: u64) -> impl Fn(&io::Error) + use<> {
        let observer = self.0.local().observer.clone();
        move |error| {
            if error.kind() == io::ErrorKind::InvalidData {
                observer.receive_failed(from);
            }
        }
    }

    async fn respond(self, from: u64, frame: RequestFrame) -> io::Result<ResponseFrame> {
        self.check_member(from).map_err(io::Error::other)?;
        let is_for_clients = matches!(frame.request, Some(Request::Propose(_) | Request::ReadIndex(_)));
        // The WAL learns the commit index before an entry is applied. openraft's metrics may lag.
        let committed = || self.0.local().wal.commit_index();
        let _call = is_for_clients.then(|| self.0.local().transport.demands.start_call(from, committed));
        let response = match frame.request {
            Some(Request::AppendOnce(append)) => self.append_once(append).await.ok().map(Response::AppendOnce),
            Some(Request::Propose(proposals)) => self.propose(proposals).await.ok().map(Response::Propose),
            Some(Request::ReadIndex(vote)) => {
                self.read_index(Some(Requester { id: from, vote })).await.ok().map(Response::ReadIndex)
            }
            None => None,
        };
        Ok(ResponseFrame { id: frame.id, response })
    }
}

/// Returns whether a response may wait for a later one, at most until the next ping. A follower responds to its clients
/// when it applies their entries, so the news of their success isn't worth a wake-up.
fn may_wait(frame: &ResponseFrame) -> bool {
    let Some(Response::Propose(response)) = &frame.response else { return false };
    response.outcomes().all(|outcome| outcome == ProposeOutcome::Applied)
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use quorate_proto::peer;

    use super::*;
    use crate::handler::PeerError;
    use crate::membership::change::Change;
    use crate::testing::{Fixture, OWN_ID, PEER_ID, TEST_TIMEOUT, transport};
    use crate::transport::framed;
    use crate::transport::framed::calls::Caller;

    #[tokio::test]
    async fn framed_stream_reports_readers_and_does_not_acknowledge_ping_or_commit_index() {
        let fixture = Fixture::new();
        let member = fixture.start(fixture.create_wal(&[OWN_ID, PEER_ID, 3])).await;
        let vote = Some(peer::Vote { term: 5, node_id: Some(PEER_ID), committed: true });
        let (first, second) = (Some(peer::LogId { term: 1, index: 1 }), Some(peer::LogId { term: 5, index: 2 }));
        let blank = peer::LogEntry { term: 5, index: 2, payload: Some(peer::log_entry::Payload::Blank(true)) };
        let appends = [
            peer::AppendRequest::default(),
            peer::AppendRequest { vote, prev: first, ..Default::default() },
            peer::AppendRequest { vote, prev: first, entries: vec![blank], ..Default::default() },
            peer::AppendRequest { vote, prev: second, committed: second, ..Default::default() },
        ];
        let (ours, theirs) = tokio::io::duplex(64);
        let (reported, demand) = member.local().transport.demands.register(PEER_ID);
        assert!(!member.has_readers());
        member.prepare_read(true).await.unwrap();
        let responses = framed::appends::send(
            Box::new(ours),
            futures::stream::iter(appends),
            reported,
            TEST_TIMEOUT,
            Arc::default(),
        )
        .map(Result::unwrap);
        let (count, served) =
            tokio::join!(responses.count(), PeerHandler(&member).serve_framed_appends(PEER_ID, Box::new(theirs)));
        served.unwrap();
        assert_eq!(count, 2);
        assert!(demand.borrow().has_readers);
        member.local().applied.clone().wait_for(|at| at.index == 2).await.unwrap();
        member.shutdown().await;
    }

    #[tokio::test]
    async fn framed_connection_of_removed_member_is_closed() {
        let fixture = Fixture::new();
        let member = fixture.start(fixture.create_wal(&[OWN_ID])).await;
        let peer_urls = vec![Fixture::refusing_url()];
        member.change_members(Change::Add { id: PEER_ID, peer_urls, learner: true }).await.unwrap();
        let (ours, theirs) = tokio::io::duplex(64);
        let caller = Caller::start(Box::new(ours), transport(TEST_TIMEOUT).timing());
        let calls = async {
            assert!(caller.call(Request::ReadIndex(peer::Vote::default())).await.is_some());
            member.change_members(Change::Remove(PEER_ID)).await.unwrap();
            assert!(caller.call(Request::ReadIndex(peer::Vote::default())).await.is_none());
        };
        let ((), served) = tokio::join!(calls, PeerHandler(&member).serve_framed_calls(PEER_ID, Box::new(theirs)));
        assert_eq!(served.unwrap_err().to_string(), PeerError::Removed.to_string());
        member.shutdown().await;
    }

    #[tokio::test]
    async fn silence_ends_appends() {
        let fixture = Fixture::new();
        let member = fixture.start(fixture.create_wal(&[OWN_ID, PEER_ID, 3])).await;
        tokio::time::pause();
        let (_ours, theirs) = tokio::io::duplex(64);
        let served = PeerHandler(&member).serve_framed_appends(PEER_ID, Box::new(theirs));
        let ended = tokio::time::timeout(4 * member.local().transport.timing().inactivity, served).await;
        assert!(ended.is_ok());
        tokio::time::resume();
        member.shutdown().await;
    }
}
