//! The gRPC Watch service, which opens a session for each stream.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::Stream;
use quorate_activity::{Client, open, top};
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::watch_server::Watch;
use quorate_store::watch::{Cursor, History, Hub, Range};
use quorate_telemetry::metrics::Metrics;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Response, Status, Streaming};

use super::send_timer::SendTimer;
use super::session::Session;
use super::{Reads, body, termination};
use crate::client::InProcess;
use crate::status;

/// Memory of a response in the JSON gateway, relative to gRPC. The gateway also holds it encoded, decoded and as text.
const JSON_COPIES: usize = 4;

/// Function that creates the header of a message for a revision. It adds the current cluster id, member id and term.
pub type HeaderFn = Arc<dyn Fn(i64) -> pb::ResponseHeader + Send + Sync>;

/// Metadata and extensions of the request that has opened a stream. They contain the caller's credentials.
#[derive(Debug)]
pub struct StreamContext {
    pub metadata: MetadataMap,
    pub extensions: Extensions,
    /// Shared by the stream's watchers.
    pub client: OnceLock<Arc<Client>>,
    /// The user that has created the watchers, which outlive its token.
    pub user: OnceLock<String>,
}

/// Counts a watcher in `top` and against its user's limit, until it is dropped.
pub struct Admitted {
    pub top: top::Watcher,
    pub permit: Option<open::Permit>,
    pub is_root: bool,
}

/// Permission checks for watchers.
#[tonic::async_trait]
pub trait Authorizer: Send + Sync + 'static {
    /// Checks whether the caller may watch a range. `key` and `range_end` come from the request, but an empty key is
    /// replaced by a zero byte. The client receives the error as the watcher's cancel reason, and the stream stays
    /// open.
    async fn check(&self, caller: &StreamContext, key: &[u8], range_end: &[u8]) -> Result<Admitted, Status>;

    /// Returns a number that changes whenever permissions may have changed. Each change must wake the hub's streams.
    fn version(&self) -> u64;

    /// Checks whether an existing watcher may continue. `Unavailable` ends its stream, and other errors cancel it.
    fn recheck(&self, caller: &StreamContext, range: &Range) -> Result<(), Status>;
}

#[derive(Clone)]
pub struct Options {
    /// Interval of progress notifications for idle watchers that set `progress_notify`. Each stream adds up to 10%
    /// jitter. Default 10 min, minimum 100 ms.
    pub progress_interval: Duration,
    /// `--max-request-bytes` (default 1.5 MiB). For watchers that set `fragment`, responses are split to stay below
    /// this plus 512 KiB. A single event is never split.
    pub max_request_bytes: usize,
    /// How long a require-leader stream stays open without a leader: three election timeouts, by default 3 s.
    pub no_leader_timeout: Duration,
    /// Where the KV service records its linearizable reads.
    pub reads: Arc<Reads>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            progress_interval: Duration::from_secs(600),
            max_request_bytes: 1536 << 10,
            no_leader_timeout: Duration::from_secs(3),
            reads: Arc::default(),
        }
    }
}

/// State that all streams of the service share.
pub(super) struct Shared {
    pub(super) hub: Hub,
    pub(super) history: Arc<dyn History>,
    pub(super) header: HeaderFn,
    pub(super) authorizer: Arc<dyn Authorizer>,
    pub(super) options: Options,
    has_leader: watch::Receiver<bool>,
    shutdown: CancellationToken,
}

/// The gRPC service. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    shared: Arc<Shared>,
    metrics: Option<Arc<Metrics>>,
    diverts: watch::Receiver<bool>,
}

impl Service {
    /// Creates the service. `has_leader` must always show whether the member knows a leader. `shutdown` ends all
    /// streams.
    pub fn new(
        hub: Hub,
        history: Arc<dyn History>,
        header: HeaderFn,
        authorizer: Arc<dyn Authorizer>,
        has_leader: watch::Receiver<bool>,
        shutdown: CancellationToken,
        options: Options,
    ) -> Self {
        let shared = Shared { hub, history, header, authorizer, options, has_leader, shutdown };
        Self { shared: Arc::new(shared), metrics: None, diverts: watch::channel(false).1 }
    }

    /// Ends and refuses streams while `diverts` is true, because a member with a full disk has no new events.
    pub fn divert_while(self, diverts: watch::Receiver<bool>) -> Self {
        Self { diverts, ..self }
    }

    /// Enables the send latency metrics.
    pub fn with_metrics(self, metrics: Arc<Metrics>) -> Self {
        Self { metrics: Some(metrics), ..self }
    }
}

pub(super) type ResponseStream = Pin<Box<dyn Stream<Item = Result<pb::WatchResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Watch for Service {
    type WatchStream = ResponseStream;

    async fn watch(&self, request: Request<Streaming<pb::WatchRequest>>) -> Result<Response<ResponseStream>, Status> {
        let shared = Arc::clone(&self.shared);
        if shared.shutdown.is_cancelled() {
            return Err(status::stopped());
        }
        if *self.diverts.borrow() {
            return Err(status::disk_full());
        }
        let (metadata, extensions, requests) = request.into_parts();
        let needs_leader = metadata.get("hasleader").is_some_and(|value| value == "true");
        if needs_leader && !*shared.has_leader.borrow() {
            return Err(status::no_leader());
        }
        let end = termination::wait(
            shared.shutdown.clone(),
            self.diverts.clone(),
            needs_leader.then(|| shared.has_leader.clone()),
            shared.options.no_leader_timeout,
        );
        let copies = if extensions.get::<InProcess>().is_some() { JSON_COPIES } else { 1 };
        let cursor = Cursor::new(&shared.hub, Arc::clone(&shared.history)).with_copies(copies);
        let send_timer = SendTimer::new(self.metrics.clone());
        let caller = StreamContext { metadata, extensions, client: OnceLock::new(), user: OnceLock::new() };
        let session = Session::new(shared, caller, cursor, requests, Box::pin(end), send_timer);
        Ok(body::respond(session.has_reservation.clone(), session.into_stream()))
    }
}

/// Tests of the Watch service through a client's connection.
#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use bytes::Bytes;
    use quorate_proto::etcdserverpb as client;
    use quorate_proto::etcdserverpb::watch_create_request::FilterType;
    use quorate_proto::mvccpb::event::EventType;
    use quorate_store::watch as store;
    use tonic::Code;

    use crate::client::watch::Options;
    use crate::client::watch::test_member::{TestMember, TestStream, all_keys, mod_revisions, revision, single_key};

    #[tokio::test]
    async fn watch_without_start_revision_gets_only_new_events() {
        let member = TestMember::with_defaults().await;
        member.put("a", "1");
        let mut stream = member.watch().await;
        let created = stream.create(single_key("a")).await;
        assert_eq!((created.watch_id, revision(&created), created.canceled), (0, 2, false));
        member.put("b", "1");
        member.put("a", "2");
        let response = stream.next().await;
        assert_eq!(mod_revisions(&response), [4]);
        assert_eq!(
            response.header,
            Some(client::ResponseHeader { cluster_id: 11, member_id: 22, revision: 4, raft_term: 2 })
        );
        assert_eq!(response.events[0].r#type(), EventType::Put);
        assert_eq!(response.events[0].prev_kv, None);
    }

    #[tokio::test]
    async fn delete_event_has_key_revision_and_requested_prev_kv() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream.create(client::WatchCreateRequest { prev_kv: true, ..all_keys() }).await;
        member.put("a", "1");
        member.write(&[("a", None)]);
        let mut events = Vec::new();
        while events.len() < 2 {
            events.extend(stream.next().await.events);
        }
        assert_eq!(events[0].prev_kv, None);
        let (kv, prev) = (events[1].kv.clone().unwrap(), events[1].prev_kv.clone().unwrap());
        assert_eq!(events[1].r#type(), EventType::Delete);
        assert_eq!((&kv.key[..], kv.mod_revision, kv.create_revision, kv.version), (&b"a"[..], 3, 0, 0));
        assert_eq!((&prev.value[..], prev.mod_revision), (&b"1"[..], 2));
    }

    #[tokio::test]
    async fn watch_starts_at_past_current_or_future_revision() {
        let member = TestMember::with_defaults().await;
        for value in ["1", "2", "3"] {
            member.put("a", value);
        }
        let mut past = member.watch().await;
        past.create(client::WatchCreateRequest { start_revision: 3, ..single_key("a") }).await;
        let caught_up = past.next().await;
        assert_eq!((mod_revisions(&caught_up), revision(&caught_up)), (vec![3, 4], 4));
        let mut present = member.watch().await;
        present.create(client::WatchCreateRequest { start_revision: 4, ..single_key("a") }).await;
        let mut future = member.watch().await;
        let created = future.create(client::WatchCreateRequest { start_revision: 6, ..single_key("a") }).await;
        assert_eq!(revision(&created), 4);
        for value in ["4", "5", "6"] {
            member.put("a", value);
        }
        assert_eq!(past.revisions(7).await, [5, 6, 7]);
        assert_eq!(present.revisions(7).await, [4, 5, 6, 7]);
        assert_eq!(future.revisions(7).await, [6, 7]);
    }

    #[tokio::test]
    async fn auto_assigned_watch_ids_skip_client_chosen_ids() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        assert_eq!(stream.create(client::WatchCreateRequest { watch_id: 1, ..single_key("a") }).await.watch_id, 1);
        assert_eq!(stream.create(single_key("a")).await.watch_id, 0);
        assert_eq!(stream.create(single_key("a")).await.watch_id, 2);
        let refused = stream.create(client::WatchCreateRequest { watch_id: 2, ..single_key("a") }).await;
        assert_eq!((refused.watch_id, refused.canceled), (-1, true));
        assert_eq!(refused.cancel_reason, "mvcc: duplicate watch ID provided on the WatchStream");
        member.put("a", "1");
        let mut ids = BTreeSet::new();
        while ids.len() < 3 {
            assert!(ids.insert(stream.next().await.watch_id));
        }
        assert_eq!(ids, BTreeSet::from([0, 1, 2]));
    }

    #[tokio::test]
    async fn invalid_watch_is_canceled_without_closing_stream() {
        let member = TestMember::with_defaults().await;
        member.put("a", "1");
        let mut stream = member.watch().await;
        let cases = [
            (
                client::WatchCreateRequest { start_revision: -1, ..single_key("a") },
                "etcdserver: mvcc: required revision has been compacted",
            ),
            (
                client::WatchCreateRequest { range_end: b"a"[..].into(), ..single_key("b") },
                "mvcc: watcher range is empty",
            ),
            (
                client::WatchCreateRequest { range_end: b"b"[..].into(), ..single_key("b") },
                "mvcc: watcher range is empty",
            ),
            (single_key("secret/1"), "rpc error: code = PermissionDenied desc = etcdserver: permission denied"),
        ];
        for (create, reason) in cases {
            let response = stream.create(create).await;
            assert_eq!((response.watch_id, response.canceled, revision(&response)), (-1, true, 2));
            assert_eq!(response.cancel_reason, reason);
        }
        assert!(!stream.create(single_key("a")).await.canceled);
        assert_eq!(member.hub.counters().watchers(), 1);
    }

    #[tokio::test]
    async fn watcher_limits_apply_per_stream_and_per_member() {
        let options = store::Options { max_watchers_per_stream: 2, max_watchers: 3, ..Default::default() };
        let member = TestMember::start(options, Options::default()).await;
        let (mut one_stream, mut other) = (member.watch().await, member.watch().await);
        one_stream.create(single_key("a")).await;
        one_stream.create(single_key("a")).await;
        assert!(one_stream.create(single_key("a")).await.cancel_reason.contains("this stream (limit 2)"));
        other.create(single_key("a")).await;
        assert!(other.create(single_key("a")).await.cancel_reason.contains("this member (limit 3)"));
        other.cancel(0).await;
        assert!(other.next().await.canceled);
        assert!(!other.create(single_key("a")).await.canceled);
        assert!(!other.create(single_key("root")).await.canceled);
        assert!(member.watch().await.create(single_key("root")).await.canceled);
    }

    #[tokio::test]
    async fn watch_at_compacted_revision_is_created_then_canceled() {
        let member = TestMember::with_defaults().await;
        for value in ["1", "2", "3", "4"] {
            member.put("a", value);
        }
        member.store.compact(4);
        let mut stream = member.watch().await;
        let created = stream.create(client::WatchCreateRequest { start_revision: 3, ..single_key("a") }).await;
        assert!(!created.canceled);
        let canceled = stream.next().await;
        assert_eq!((canceled.watch_id, canceled.canceled, canceled.created), (0, true, false));
        assert_eq!((canceled.compact_revision, revision(&canceled), &canceled.cancel_reason[..]), (4, 0, ""));
        stream.create(client::WatchCreateRequest { start_revision: 4, prev_kv: true, ..single_key("a") }).await;
        let response = stream.next().await;
        assert_eq!(mod_revisions(&response), [4, 5]);
        assert_eq!(response.events[0].prev_kv, None, "revision 3 was compacted");
        assert_eq!(response.events[1].prev_kv.as_ref().unwrap().mod_revision, 4);
    }

    #[tokio::test]
    async fn cancel_is_acknowledged_once_and_stops_events() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream.create(single_key("a")).await;
        stream.create(single_key("b")).await;
        stream.cancel(7).await;
        stream.cancel(0).await;
        let response = stream.next().await;
        assert_eq!(
            (response.watch_id, response.canceled, response.created, &response.cancel_reason[..]),
            (0, true, false, "")
        );
        stream.cancel(0).await;
        member.put("a", "1");
        member.put("b", "1");
        let response = stream.next().await;
        assert_eq!((response.watch_id, mod_revisions(&response)), (1, vec![3]));
    }

    #[tokio::test]
    async fn noput_and_nodelete_filters_drop_events() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream.create(client::WatchCreateRequest { filters: vec![FilterType::Noput.into()], ..all_keys() }).await;
        stream.create(client::WatchCreateRequest { filters: vec![FilterType::Nodelete.into()], ..all_keys() }).await;
        member.put("a", "1");
        member.write(&[("a", None)]);
        let mut seen = Vec::new();
        while seen.len() < 2 {
            let response = stream.next().await;
            seen.push((response.watch_id, mod_revisions(&response)));
        }
        seen.sort();
        assert_eq!(seen, [(0, vec![3]), (1, vec![2])]);
    }

    #[tokio::test]
    async fn events_of_one_revision_are_fragmented_only_on_request() {
        let options = Options { max_request_bytes: 0, ..Options::default() };
        let member = TestMember::start(store::Options::default(), options).await;
        let mut stream = member.watch().await;
        stream.create(all_keys()).await;
        let mut fragmented = member.watch().await;
        fragmented.create(client::WatchCreateRequest { fragment: true, ..all_keys() }).await;
        let value = "v".repeat(200 << 10);
        let keys: Vec<String> = (0..7).map(|number| format!("k{number}")).collect();
        member.write(&keys.iter().map(|key| (&key[..], Some(&value[..]))).collect::<Vec<_>>());
        let whole = stream.next().await;
        assert_eq!((whole.events.len(), whole.fragment), (7, false));
        let mut fragments = vec![fragmented.next().await];
        while fragments.last().unwrap().fragment {
            fragments.push(fragmented.next().await);
        }
        assert_eq!(fragments.iter().map(|fragment| fragment.events.len()).collect::<Vec<_>>(), [2, 2, 2, 1]);
        assert_eq!(fragments.iter().map(revision).collect::<Vec<_>>(), [1, 1, 1, 2]);
        assert!(fragments.iter().all(|fragment| fragment.watch_id == 0));
    }

    #[tokio::test]
    async fn progress_response_follows_all_earlier_events() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream.request_progress().await;
        stream.create(single_key("a")).await;
        member.put("a", "1");
        member.put("b", "1");
        stream.request_progress().await;
        assert_eq!(stream.revisions(2).await, [2]);
        let response = stream.next().await;
        assert_eq!((response.watch_id, revision(&response), response.events.len()), (-1, 3, 0));
        assert!(!response.created && !response.canceled);
    }

    #[tokio::test]
    async fn progress_response_waits_until_applied_events_are_delivered() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream.create(single_key("a")).await;
        let unpublished = member.store.write(&[(b"a", Some(b"1"))]).unwrap();
        stream.request_progress().await;
        stream.cancel(99).await;
        let early = tokio::time::timeout(Duration::from_millis(50), stream.responses.message()).await;
        assert!(early.is_err(), "nothing may be sent before revision 2 was published");
        member.hub.publish(vec![unpublished]);
        assert_eq!(stream.revisions(2).await, [2]);
        let response = stream.next().await;
        assert_eq!((response.watch_id, revision(&response)), (-1, 2));
    }

    #[tokio::test]
    async fn progress_request_is_ignored_if_watcher_starts_in_future() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream.create(single_key("a")).await;
        stream.create(client::WatchCreateRequest { start_revision: 3, ..single_key("b") }).await;
        stream.request_progress().await;
        stream.cancel(0).await;
        assert!(stream.next().await.canceled, "the progress request must be dropped");
        member.put("x", "1");
        member.put("x", "2");
        stream.request_progress().await;
        let response = stream.next().await;
        assert_eq!((response.watch_id, revision(&response)), (-1, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn idle_watcher_gets_periodic_progress_notifications() {
        let options = Options { progress_interval: Duration::from_millis(100), ..Options::default() };
        let member = TestMember::start(store::Options::default(), options).await;
        let mut stream = member.watch().await;
        stream.create(single_key("a")).await;
        stream.create(client::WatchCreateRequest { progress_notify: true, ..single_key("a") }).await;
        member.put("b", "1");
        let started = tokio::time::Instant::now();
        for intervals in 1..=2 {
            let response = stream.next().await;
            assert_eq!(started.elapsed().as_millis() / 100, intervals);
            assert_eq!((response.watch_id, revision(&response), response.events.len()), (1, 2, 0));
        }
    }

    /// Returns a cache of the prefix `pods/` that has requested progress at revision 2, beside a plain watcher.
    async fn waiting_cache(member: &TestMember) -> TestStream {
        let mut stream = member.watch().await;
        let pods = client::WatchCreateRequest { range_end: "pods0".into(), ..single_key("pods/") };
        stream.create(client::WatchCreateRequest { progress_notify: true, ..pods.clone() }).await;
        stream.create(pods).await;
        member.put("other", "1");
        stream.request_progress().await;
        assert_eq!(reports(&mut stream, 1).await, [(-1, 2)]);
        stream
    }

    /// Returns the watch IDs and revisions of the messages in this time.
    async fn reports(stream: &mut TestStream, ms: u64) -> Vec<(i64, i64)> {
        let (end, mut all) = (tokio::time::Instant::now() + Duration::from_millis(ms), Vec::new());
        while let Ok(response) = tokio::time::timeout_at(end, stream.next()).await {
            all.push((response.watch_id, revision(&response)));
        }
        all
    }

    #[tokio::test(start_paused = true)]
    async fn cache_gets_progress_after_a_read_of_its_prefix_and_only_then() {
        let options = Options::default();
        let (reads, member) = (options.reads.clone(), TestMember::start(store::Options::default(), options).await);
        let mut stream = waiting_cache(&member).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        for (key, at, expected) in [("pods/a", 3, &[][..]), ("pods", 4, &[(0, 4)]), ("pods/", 5, &[(0, 5)])] {
            member.put("other", "1");
            reads.record(key.as_bytes(), at);
            assert_eq!(reports(&mut stream, 2).await, expected, "{key}");
        }
        reads.record(b"pods", 5);
        stream.request_progress().await;
        assert_eq!(reports(&mut stream, 2).await, [(-1, 5)]);
        member.put("other", "1");
        assert_eq!(reports(&mut stream, 200).await, [], "this client reads from this member");
    }

    #[tokio::test(start_paused = true)]
    async fn cache_that_reads_from_other_members_follows_revisions_at_a_bounded_rate_for_a_while() {
        let options = Options::default();
        let (reads, member) = (options.reads.clone(), TestMember::start(store::Options::default(), options).await);
        let (mut stream, mut all) = (waiting_cache(&member).await, Vec::new());
        member.put("other", "1");
        assert_eq!(reports(&mut stream, 50).await, [], "this client may never read");
        reads.record(b"pods", 3);
        assert_eq!(reports(&mut stream, 50).await, [(0, 3)]);
        stream.request_progress().await;
        assert_eq!(reports(&mut stream, 1).await, [(-1, 3)]);
        for _ in 0..200 {
            member.put("other", "1");
            all.extend(reports(&mut stream, 1).await);
        }
        assert!((20..=28).contains(&all.len()) && all.iter().all(|(id, at)| *id == 0 && *at <= 114), "{all:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn read_notifies_few_watchers_of_its_prefix_and_none_of_its_key() {
        let options = Options::default();
        let (reads, member) = (options.reads.clone(), TestMember::start(store::Options::default(), options).await);
        let mut stream = member.watch().await;
        for range_end in std::iter::repeat_n("b", 20).chain([""]).rev() {
            let range = client::WatchCreateRequest { range_end: range_end.into(), ..single_key("a") };
            stream.create(client::WatchCreateRequest { progress_notify: true, ..range }).await;
        }
        stream.request_progress().await;
        assert_eq!(reports(&mut stream, 1).await, [(-1, 1)]);
        member.put("other", "1");
        reads.record(b"a", 2);
        assert_eq!(reports(&mut stream, 100).await, Vec::from_iter((1..=16).map(|id| (id, 2))));
    }

    #[tokio::test]
    async fn stream_lets_other_tasks_run_between_steps_with_small_responses() {
        let member =
            TestMember::start(store::Options { batch_bytes: 1, ..Default::default() }, Options::default()).await;
        let mut stream = member.watch().await;
        stream.create(single_key("a")).await;
        for _ in 0..200 {
            member.put("a", "1");
        }
        stream.next().await;
        assert!(member.hub.backlog().pending_events > 100);
    }

    #[tokio::test(start_paused = true)]
    async fn prompt_progress_follows_the_events_of_its_revision() {
        let options = Options::default();
        let (reads, member) = (options.reads.clone(), TestMember::start(store::Options::default(), options).await);
        let mut stream = waiting_cache(&member).await;
        stream.cancel(1).await;
        assert_eq!(reports(&mut stream, 1000).await, [(1, 2)]);
        let unpublished = [&b"pods/a"[..], b"other"].map(|key| member.store.write(&[(key, Some(b"1"))]).unwrap());
        reads.record(b"pods", 4);
        assert_eq!(reports(&mut stream, 10).await, []);
        member.hub.publish(unpublished.into());
        assert_eq!(reports(&mut stream, 10).await, [(0, 3), (0, 4)]);
    }

    #[tokio::test]
    async fn slow_watcher_gets_all_events_after_ring_buffer_overflows() {
        let options = store::Options { ring_bytes: 100_000, ..Default::default() };
        let member = TestMember::start(options, Options::default()).await;
        let mut stream = member.watch().await;
        stream.create(all_keys()).await;
        let value = "v".repeat(10_000);
        for number in 0..300 {
            member.put(&format!("k{}", number % 10), &value);
            tokio::task::yield_now().await;
        }
        // The oldest revision may exceed the limit.
        assert!(member.hub.ring_bytes() <= 100_000 + 10_500);
        assert_eq!(stream.revisions(301).await, (2..=301).collect::<Vec<_>>());
        assert_eq!(member.hub.backlog().pending_events, 0);
    }

    #[tokio::test]
    async fn half_closed_stream_keeps_its_watchers() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream.create(single_key("a")).await;
        stream.requests = None;
        member.put("a", "1");
        assert_eq!(stream.revisions(2).await, [2]);
    }

    #[tokio::test]
    async fn half_closed_stream_without_watchers_ends() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream.requests = None;
        assert_eq!(stream.message().await.unwrap(), None);
    }

    #[tokio::test]
    async fn client_disconnect_removes_its_watchers() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream.create(single_key("a")).await;
        stream.create(all_keys()).await;
        assert_eq!((member.hub.counters().watchers(), member.hub.counters().streams()), (2, 1));
        drop(stream);
        member.wait_until("the stream is gone", |counters| counters.streams() == 0).await;
        assert_eq!(member.hub.counters().watchers(), 0);
        member.put("a", "1");
    }

    #[tokio::test]
    async fn watch_streams_close_on_shutdown() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream.create(single_key("a")).await;
        member.shutdown.cancel();
        let status = stream.message().await.unwrap_err();
        assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: server stopped"));
        let refused = member.open(false).await.err().unwrap();
        assert_eq!(refused.message(), "etcdserver: server stopped");
    }

    #[tokio::test]
    async fn require_leader_stream_fails_without_leader() {
        let options = Options { no_leader_timeout: Duration::from_millis(50), ..Options::default() };
        let member = TestMember::start(store::Options::default(), options).await;
        let mut stream = member.open(true).await.unwrap();
        stream.create(single_key("a")).await;
        let mut plain_stream = member.watch().await;
        plain_stream.create(single_key("a")).await;
        member.has_leader.send_replace(false);
        let status = stream.message().await.unwrap_err();
        assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
        assert_eq!(member.open(true).await.err().unwrap().message(), "etcdserver: no leader");
        member.put("a", "1");
        assert_eq!(plain_stream.revisions(2).await, [2]);
    }

    #[tokio::test]
    async fn watch_treats_empty_key_as_smallest_key() {
        let member = TestMember::with_defaults().await;
        let mut stream = member.watch().await;
        stream
            .create(client::WatchCreateRequest { key: Bytes::new(), range_end: b"b"[..].into(), ..Default::default() })
            .await;
        member.put("a", "1");
        member.put("b", "1");
        member.put("a", "2");
        assert_eq!(stream.revisions(4).await, [2, 4]);
    }

    #[tokio::test]
    async fn nothing_comes_between_fragments_of_large_revision() {
        let member =
            TestMember::start(store::Options { large_bytes: 1000, ..Default::default() }, Options::default()).await;
        let mut stream = member.watch().await;
        stream.create(client::WatchCreateRequest { fragment: true, ..all_keys() }).await;
        // Too much for the connection's buffers.
        let (keys, value): (Vec<_>, _) = ((0..40).map(|number| format!("k{number}")).collect(), "v".repeat(200 << 10));
        member.write(&keys.iter().map(|key| (&key[..], Some(&value[..]))).collect::<Vec<_>>());
        let first = stream.next().await;
        assert!(first.fragment);
        stream.cancel(0).await;
        let mut left = keys.len() - first.events.len();
        while left > 0 {
            let response = stream.next().await;
            left -= response.events.len();
            assert_eq!((response.canceled, response.fragment, revision(&response) == 1), (false, left > 0, left > 0));
        }
        assert!(stream.next().await.canceled);
    }

    #[tokio::test]
    async fn watcher_counts_as_slow_while_its_stream_is_not_polled() {
        let member = TestMember::with_defaults().await;
        let (mut stuck, mut idle) = (member.watch().await, member.watch().await);
        stuck.create(single_key("a")).await;
        idle.create(single_key("b")).await;
        for _ in 0..200 {
            member.put("a", "1");
        }
        assert_eq!(member.hub.backlog(), store::Backlog { slow_watchers: 1, pending_events: 200 });
        stuck.revisions(201).await;
        assert_eq!(member.hub.backlog(), store::Backlog::default());
    }
}
