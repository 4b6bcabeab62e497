//! Invalid requests on Watch and LeaseKeepAlive streams.

use std::time::Duration;

use futures::StreamExt;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{self as pb};
use tonic::Status;

use super::{Recorder, TOO_LARGE_BYTES, UNKNOWN_ENUM_VALUE, assert_matches_etcd};

const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// ID of the watcher that is created last. Once the server confirms it, all earlier requests have been handled.
const SENTINEL_WATCH_ID: i64 = 1_000_000;

fn create(create: pb::WatchCreateRequest) -> Option<RequestUnion> {
    Some(RequestUnion::CreateRequest(create))
}

fn cancel(watch_id: i64) -> Option<RequestUnion> {
    Some(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }))
}

fn watches() -> Vec<(&'static str, Vec<Option<RequestUnion>>)> {
    let for_key = |key: &'static str| pb::WatchCreateRequest { key: key.into(), ..Default::default() };
    let with_id = |watch_id| create(pb::WatchCreateRequest { watch_id, ..for_key("k") });
    let from = |start_revision| create(pb::WatchCreateRequest { start_revision, ..for_key("k") });
    let to = |key, end: &'static str| create(pb::WatchCreateRequest { range_end: end.into(), ..for_key(key) });
    let filtered = |filters| create(pb::WatchCreateRequest { filters, ..for_key("k") });
    let progress = || Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    vec![
        ("nothing", vec![None, None]),
        ("no key", vec![create(for_key(""))]),
        ("no key with an end", vec![to("", "z")]),
        ("an end before the key", vec![to("k", "a")]),
        ("an end that is the key", vec![to("k", "k")]),
        ("negative revisions", vec![from(-1), from(i64::MIN)]),
        ("a future revision", vec![from(i64::MAX)]),
        ("the same id twice", vec![with_id(5), with_id(5)]),
        ("negative ids", vec![with_id(-1), with_id(-2), with_id(i64::MIN)]),
        (
            "an id that was given",
            vec![create(for_key("k")), create(for_key("k")), with_id(1), with_id(2), create(for_key("k"))],
        ),
        ("unknown filters", vec![filtered(vec![UNKNOWN_ENUM_VALUE, -1])]),
        ("every filter twice", vec![filtered(vec![0, 1, 0, 1])]),
        ("100,000 filters", vec![filtered(vec![0; 100_000])]),
        ("cancel unknown ids", vec![cancel(0), cancel(-1), cancel(i64::MAX)]),
        ("cancel twice", vec![with_id(3), cancel(3), cancel(3), with_id(3)]),
        ("progress without watchers", vec![progress(), progress()]),
        ("progress after all is cancelled", vec![with_id(3), cancel(3), progress()]),
    ]
}

/// Sends the requests and returns the responses in order.
async fn send_watch_requests(endpoint: &str, requests: Vec<Option<RequestUnion>>) -> Result<Vec<String>, Status> {
    let last = create(pb::WatchCreateRequest { key: "last".into(), watch_id: SENTINEL_WATCH_ID, ..Default::default() });
    let requests = requests.into_iter().chain([last]).map(|request_union| pb::WatchRequest { request_union });
    let requests = futures::stream::iter(requests).chain(futures::stream::pending());
    let mut client = WatchClient::connect(format!("http://{endpoint}")).await.unwrap();
    let mut responses = client.watch(requests).await?.into_inner();
    let mut summaries = Vec::new();
    while let Some(response) = responses.message().await? {
        let pb::WatchResponse { header, watch_id, created, canceled, compact_revision, cancel_reason, .. } = response;
        if watch_id == SENTINEL_WATCH_ID {
            return Ok(summaries);
        }
        let revision = header.unwrap().revision;
        summaries.push(format!("{watch_id} at {revision} {created} {canceled} {compact_revision} {cancel_reason:?}"));
    }
    Err(Status::ok("the stream has ended"))
}

async fn send_cases(recorder: &mut Recorder) {
    recorder.call("etcdserverpb.KV/Put", "a key", pb::PutRequest { key: "k".into(), ..Default::default() }).await;
    for (name, requests) in watches() {
        let before = recorder.state().await;
        let summaries = tokio::time::timeout(WAIT_TIMEOUT, send_watch_requests(&recorder.endpoint, requests)).await;
        let summaries = summaries.unwrap_or_else(|_| panic!("no response to {name}"));
        recorder.record("watch", name, format!("{summaries:?}"), before).await;
    }
    let huge = pb::WatchCreateRequest { key: vec![0; TOO_LARGE_BYTES].into(), ..Default::default() };
    let summaries = send_watch_requests(&recorder.endpoint, vec![create(huge)]).await;
    recorder.lines.push(("watch: a huge key".to_owned(), format!("{summaries:?}")));

    let ids = [0, -1, 999, i64::MIN, i64::MAX].map(|id| pb::LeaseKeepAliveRequest { id });
    let mut client = LeaseClient::connect(format!("http://{}", recorder.endpoint)).await.unwrap();
    let mut responses = client.lease_keep_alive(futures::stream::iter(ids)).await.unwrap().into_inner();
    while let Some(pb::LeaseKeepAliveResponse { id, ttl, .. }) = responses.message().await.unwrap() {
        recorder.lines.push((format!("keep alive {id}"), ttl.to_string()));
    }
}

#[tokio::test]
async fn invalid_stream_requests_match_etcd() {
    assert_matches_etcd(10, send_cases).await;
}
