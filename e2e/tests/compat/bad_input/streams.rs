//! Invalid requests on Watch and LeaseKeepAlive streams.

use std::time::Duration;

use futures::StreamExt;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{self as pb};
use tonic::Status;

use super::{Report, TOO_LARGE_BYTES, UNKNOWN, agree};

const LIMIT: Duration = Duration::from_secs(10);
/// ID of the watcher that is created last. Once the server confirms it, all earlier requests have been handled.
const LAST: i64 = 1_000_000;

fn create(create: pb::WatchCreateRequest) -> Option<RequestUnion> {
    Some(RequestUnion::CreateRequest(create))
}

fn cancel(watch_id: i64) -> Option<RequestUnion> {
    Some(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }))
}

fn watches() -> Vec<(&'static str, Vec<Option<RequestUnion>>)> {
    let of = |key: &'static str| pb::WatchCreateRequest { key: key.into(), ..Default::default() };
    let with_id = |watch_id| create(pb::WatchCreateRequest { watch_id, ..of("k") });
    let from = |start_revision| create(pb::WatchCreateRequest { start_revision, ..of("k") });
    let to = |key, end: &'static str| create(pb::WatchCreateRequest { range_end: end.into(), ..of(key) });
    let filtered = |filters| create(pb::WatchCreateRequest { filters, ..of("k") });
    let progress = || Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    vec![
        ("nothing", vec![None, None]),
        ("no key", vec![create(of(""))]),
        ("no key with an end", vec![to("", "z")]),
        ("an end before the key", vec![to("k", "a")]),
        ("an end that is the key", vec![to("k", "k")]),
        ("negative revisions", vec![from(-1), from(i64::MIN)]),
        ("a future revision", vec![from(i64::MAX)]),
        ("the same id twice", vec![with_id(5), with_id(5)]),
        ("negative ids", vec![with_id(-1), with_id(-2), with_id(i64::MIN)]),
        ("an id that was given", vec![create(of("k")), create(of("k")), with_id(1), with_id(2), create(of("k"))]),
        ("unknown filters", vec![filtered(vec![UNKNOWN, -1])]),
        ("every filter twice", vec![filtered(vec![0, 1, 0, 1])]),
        ("100,000 filters", vec![filtered(vec![0; 100_000])]),
        ("cancel unknown ids", vec![cancel(0), cancel(-1), cancel(i64::MAX)]),
        ("cancel twice", vec![with_id(3), cancel(3), cancel(3), with_id(3)]),
        ("progress without watchers", vec![progress(), progress()]),
        ("progress after all is cancelled", vec![with_id(3), cancel(3), progress()]),
    ]
}

/// Sends the requests and returns the responses in order.
async fn watched(endpoint: &str, requests: Vec<Option<RequestUnion>>) -> Result<Vec<String>, Status> {
    let last = create(pb::WatchCreateRequest { key: "last".into(), watch_id: LAST, ..Default::default() });
    let requests = requests.into_iter().chain([last]).map(|request_union| pb::WatchRequest { request_union });
    let requests = futures::stream::iter(requests).chain(futures::stream::pending());
    let mut client = WatchClient::connect(format!("http://{endpoint}")).await.unwrap();
    let mut answers = client.watch(requests).await?.into_inner();
    let mut told = Vec::new();
    while let Some(answer) = answers.message().await? {
        let pb::WatchResponse { header, watch_id, created, canceled, compact_revision, cancel_reason, .. } = answer;
        if watch_id == LAST {
            return Ok(told);
        }
        let revision = header.unwrap().revision;
        told.push(format!("{watch_id} at {revision} {created} {canceled} {compact_revision} {cancel_reason:?}"));
    }
    Err(Status::ok("the stream has ended"))
}

async fn table(report: &mut Report) {
    report.ask("etcdserverpb.KV/Put", "a key", pb::PutRequest { key: "k".into(), ..Default::default() }).await;
    for (name, requests) in watches() {
        let before = report.state().await;
        let told = tokio::time::timeout(LIMIT, watched(&report.endpoint, requests)).await;
        let told = told.unwrap_or_else(|_| panic!("no response to {name}"));
        report.add("watch", name, format!("{told:?}"), before).await;
    }
    let huge = pb::WatchCreateRequest { key: vec![0; TOO_LARGE_BYTES].into(), ..Default::default() };
    let told = watched(&report.endpoint, vec![create(huge)]).await;
    report.lines.push(("watch: a huge key".to_owned(), format!("{told:?}")));

    let ids = [0, -1, 999, i64::MIN, i64::MAX].map(|id| pb::LeaseKeepAliveRequest { id });
    let mut client = LeaseClient::connect(format!("http://{}", report.endpoint)).await.unwrap();
    let mut answers = client.lease_keep_alive(futures::stream::iter(ids)).await.unwrap().into_inner();
    while let Some(pb::LeaseKeepAliveResponse { id, ttl, .. }) = answers.message().await.unwrap() {
        report.lines.push((format!("keep alive {id}"), ttl.to_string()));
    }
}

#[tokio::test]
async fn invalid_stream_requests_match_etcd() {
    agree(10, table).await;
}
