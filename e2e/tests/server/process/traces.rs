//! Tests distributed tracing: members export a span for each RPC to an OTLP collector.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::port::Port;
use quorate_e2e::wait::{self, Check};
use quorate_proto::etcdserverpb::PutRequest;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

/// Time limit for a span to arrive. Members export spans every five seconds.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// All received spans, each with its resource attributes.
type ReceivedSpans = Arc<Mutex<Vec<(BTreeMap<String, String>, Span)>>>;

/// A collector that stores all received spans. It runs until it is dropped.
struct Collector {
    received: ReceivedSpans,
    task: tokio::task::JoinHandle<()>,
}

impl Collector {
    fn start(address: SocketAddr) -> Collector {
        let received = ReceivedSpans::default();
        let service = TraceServiceServer::new(SpanSink(received.clone()));
        let task = tokio::spawn(async move { Server::builder().add_service(service).serve(address).await.unwrap() });
        Collector { received, task }
    }

    /// Waits for a span with this name.
    async fn span(&self, name: &str) -> (BTreeMap<String, String>, Span) {
        wait::until(&format!("a span {name}"), WAIT_TIMEOUT, async || {
            let received = self.received.lock();
            Ok(match received.iter().find(|(_, span)| span.name == name) {
                Some(found) => Check::Ready(found.clone()),
                None => {
                    Check::Pending(format!("{:?}", received.iter().map(|(_, span)| &span.name).collect::<Vec<_>>()))
                }
            })
        })
        .await
        .unwrap()
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct SpanSink(ReceivedSpans);

#[tonic::async_trait]
impl TraceService for SpanSink {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for group in request.into_inner().resource_spans {
            let resource = attribute_map(&group.resource.unwrap_or_default().attributes);
            let spans = group.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.lock().extend(spans.map(|span| (resource.clone(), span)));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// Returns the attributes with their values as strings.
fn attribute_map(attributes: &[KeyValue]) -> BTreeMap<String, String> {
    let text = |value: &Value| match value {
        Value::StringValue(text) => text.clone(),
        other => format!("{other:?}"),
    };
    let value = |attribute: &KeyValue| attribute.value.as_ref()?.value.as_ref().map(text);
    attributes.iter().map(|attribute| (attribute.key.clone(), value(attribute).unwrap_or_default())).collect()
}

/// Starts a member that exports traces to `address`. `rate` is the number of sampled traces per million.
async fn start_member(address: SocketAddr, rate: u32) -> Cluster {
    Cluster::builder(Flavour::under_test(), 1)
        .flag("--enable-distributed-tracing")
        .flag(format!("--distributed-tracing-address={address}"))
        .flag("--distributed-tracing-service-name=shop")
        .flag("--distributed-tracing-instance-id=one")
        .flag(format!("--distributed-tracing-sampling-rate={rate}"))
        .start()
        .await
        .unwrap()
}

async fn put(cluster: &Cluster, key: &str, traceparent: Option<&str>) {
    let mut client = KvClient::connect(cluster.members()[0].client_url()).await.unwrap();
    let put = PutRequest { key: key.to_owned().into(), value: "hidden-value".into(), ..PutRequest::default() };
    let mut request = Request::new(put);
    if let Some(traceparent) = traceparent {
        request.metadata_mut().insert("traceparent", traceparent.parse().unwrap());
    }
    client.put(request).await.unwrap();
}

#[tokio::test]
async fn sampled_traceparent_overrides_sampling_rate() {
    let port = Port::reserve().unwrap();
    let collector = Collector::start(port.address());
    let cluster = start_member(port.address(), 0).await;
    put(&cluster, "a", None).await;
    put(&cluster, "a", Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")).await;
    let (resource, call) = collector.span("etcdserverpb.KV/Put").await;
    assert_eq!((resource["service.name"].as_str(), resource["service.instance.id"].as_str()), ("shop", "one"));
    assert_eq!(call.trace_id, 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c_u128.to_be_bytes());
    assert_eq!(call.parent_span_id, 0xb7ad_6b71_6920_3331_u64.to_be_bytes());
    let attributes = attribute_map(&call.attributes);
    assert_eq!(attributes["rpc.system.name"], "grpc");
    assert_eq!(attributes["rpc.method"], "etcdserverpb.KV/Put");
    assert_eq!(attributes["rpc.response.status_code"], "OK");
    let (_, child) = collector.span("put").await;
    assert_eq!((child.trace_id, child.parent_span_id), (call.trace_id, call.span_id));
    // The sampling rate is 0, so the request without `traceparent` isn't sampled.
    let calls = collector.received.lock().iter().filter(|(_, span)| span.name == "etcdserverpb.KV/Put").count();
    assert_eq!(calls, 1);
}

#[tokio::test]
async fn spans_cover_raft_stages_and_omit_keys_and_values() {
    let port = Port::reserve().unwrap();
    let collector = Collector::start(port.address());
    let cluster = start_member(port.address(), 1_000_000).await;
    put(&cluster, "hidden-key", None).await;
    let mut client = cluster.client().await.unwrap();
    client.get("hidden-key", None).await.unwrap();
    collector.span("etcdserverpb.KV/Range").await;
    if Flavour::under_test() == Flavour::Upstream {
        return;
    }
    collector.span("propose").await;
    collector.span("read_barrier").await;
    let all = format!("{:?}", collector.received.lock());
    let bytes = format!("{:?}", b"hidden");
    assert!(!all.contains("hidden") && !all.contains(bytes.trim_matches(['[', ']'])), "{all}");
}

#[tokio::test]
#[ignore = "needs time"]
async fn collector_outage_is_logged_once_and_fails_no_request() {
    let port = Port::reserve().unwrap();
    let mut cluster = start_member(port.address(), 1_000_000).await;
    let mut client = cluster.client().await.unwrap();
    // At three spans per request, this overflows the export queue.
    for at in 0..1000 {
        client.put("a", format!("{at}"), None).await.unwrap();
    }
    if Flavour::under_test() == Flavour::Upstream {
        return;
    }
    cluster.member(0).running().unwrap().wait_for_log("failed to export traces").await.unwrap();
    let collector = Collector::start(port.address());
    wait::until("a span after the outage", WAIT_TIMEOUT * 2, async || {
        client.put("a", "again", None).await.unwrap();
        Ok(if collector.received.lock().is_empty() { Check::Pending(String::new()) } else { Check::Ready(()) })
    })
    .await
    .unwrap();
    cluster.member(0).running().unwrap().wait_for_log("traces are exported again").await.unwrap();
    let log = cluster.member(0).running().unwrap().log();
    assert_eq!(log.matches("failed to export traces").count(), 1, "{log}");
}
