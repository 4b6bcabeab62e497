//! Distributed tracing of client RPCs, exported over OTLP.
//!
//! The span of a traced call is in the OpenTelemetry context that the call's future runs in. Spans never contain keys,
//! values or user names, because people with access to the traces may have no access to the data.

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::HeaderMap;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{SpanKind, Status, TraceContextExt, Tracer, TracerProvider};
use opentelemetry::{Context, InstrumentationScope, KeyValue};
use opentelemetry_otlp::{ExporterBuildError, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider, Span, SpanData, SpanExporter};
use quorate_config::Tracing;
use tonic::Code;

/// Timeout for flushing the remaining spans at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
#[error("cannot export traces to {address} of --distributed-tracing-address")]
pub struct Error {
    address: String,
    source: ExporterBuildError,
}

/// Creates RPC spans. Cheap to clone.
#[derive(Clone)]
pub struct Traces {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

/// Tracer stored in an RPC's context, for creating child spans.
struct ChildTracer(SdkTracer);

impl Traces {
    /// Starts exporting spans. Needs a Tokio runtime, because it exports in the background. Spans are dropped if the
    /// collector is too slow.
    pub fn start(settings: &Tracing) -> Result<Self, Error> {
        let Tracing { address, service_name, instance_id, sampling_rate_per_million } = settings;
        let exporter =
            opentelemetry_otlp::SpanExporter::builder().with_tonic().with_endpoint(format!("http://{address}")).build();
        let exporter = exporter.map_err(|source| Error { address: address.clone(), source })?;
        let mut resource = Resource::builder_empty()
            .with_detector(Box::new(EnvResourceDetector::new()))
            .with_attribute(KeyValue::new("service.name", service_name.clone()));
        if !instance_id.is_empty() {
            resource = resource.with_attribute(KeyValue::new("service.instance.id", instance_id.clone()));
        }
        let exporter = LoggingExporter { exporter, address: address.clone(), is_failing: AtomicBool::new(false) };
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(resource.build())
            .with_sampler(sampler(*sampling_rate_per_million))
            .build();
        tracing::info!(
            address,
            "service-name" = service_name,
            "service-instance-id" = instance_id,
            "sampling-rate" = sampling_rate_per_million,
            note = "distributed tracing enabled",
            "distributed tracing setup enabled"
        );
        Ok(Self::from_provider(provider))
    }

    fn from_provider(provider: SdkTracerProvider) -> Self {
        let scope = InstrumentationScope::builder("quorate").with_version(env!("CARGO_PKG_VERSION")).build();
        Self { tracer: provider.tracer_with_scope(scope), provider }
    }

    /// Starts the span of an RPC. `path` is its HTTP path, such as `/etcdserverpb.KV/Put`. A `traceparent` header sets
    /// the parent span.
    pub fn start_rpc(&self, path: &str, headers: &HeaderMap) -> RpcSpan {
        let method = path.trim_start_matches('/').to_owned();
        let parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers));
        let attributes = [KeyValue::new("rpc.system.name", "grpc"), KeyValue::new("rpc.method", method.clone())];
        let builder = self.tracer.span_builder(method).with_kind(SpanKind::Server).with_attributes(attributes);
        let span = builder.start_with_context(&self.tracer, &parent);
        RpcSpan(parent.with_span(span).with_value(ChildTracer(self.tracer.clone())))
    }

    /// Exports the remaining spans.
    pub async fn stop(self) {
        let last = tokio::task::spawn_blocking(move || self.provider.shutdown_with_timeout(SHUTDOWN_TIMEOUT));
        if let Ok(Err(error)) = last.await {
            tracing::debug!(%error, "the last traces were not exported");
        }
    }
}

/// Returns etcd's parent-based sampler: it follows the caller's decision, and samples other RPCs at `rate_per_million`.
fn sampler(rate_per_million: u32) -> Sampler {
    let root = match rate_per_million {
        0 => Sampler::AlwaysOff,
        rate => Sampler::TraceIdRatioBased(f64::from(rate) / 1e6),
    };
    Sampler::ParentBased(Box::new(root))
}

/// Span of a call. [`RpcSpan::end`] ends it.
pub struct RpcSpan(Context);

impl RpcSpan {
    /// Returns the context that the call's future has to run in.
    pub fn context(&self) -> Context {
        self.0.clone()
    }

    pub fn end(&self, code: Code) {
        let span = self.0.span();
        span.set_attribute(KeyValue::new("rpc.response.status_code", code_name(code)));
        if is_failure(code) {
            // The description stays empty, because the error message may contain keys of the request.
            span.set_status(Status::Error { description: Cow::Borrowed("") });
        }
        span.end();
    }
}

/// Starts a child span of the current RPC, which ends when dropped. Returns `None` outside a traced RPC.
pub fn child_span(name: &'static str, attributes: impl FnOnce() -> Vec<KeyValue>) -> Option<Span> {
    Context::map_current(|context| {
        let ChildTracer(tracer) = context.get()?;
        if !context.span().is_recording() {
            return None;
        }
        Some(tracer.span_builder(name).with_attributes(attributes()).start_with_context(tracer, context))
    })
}

/// Returns whether the code is a server error. By OpenTelemetry's conventions, client errors don't mark a server span
/// as failed.
fn is_failure(code: Code) -> bool {
    use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
    matches!(code, Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss)
}

fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

/// Exporter that logs once when exports start failing, and once when they recover.
#[derive(Debug)]
struct LoggingExporter {
    exporter: opentelemetry_otlp::SpanExporter,
    address: String,
    is_failing: AtomicBool,
}

impl SpanExporter for LoggingExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let exported = self.exporter.export(batch).await;
        let failed = self.is_failing.swap(exported.is_err(), Ordering::Relaxed);
        let address = self.address.as_str();
        match &exported {
            Err(error) if !failed => tracing::warn!(address, %error, "failed to export traces; they are dropped"),
            Ok(()) if failed => tracing::info!(address, "traces are exported again"),
            _ => {}
        }
        exported
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use opentelemetry::context::FutureExt as _;
    use opentelemetry::trace::{SpanId, TraceId};
    use parking_lot::Mutex;

    use super::*;

    /// Exporter that collects spans in memory.
    #[derive(Debug, Clone, Default)]
    struct MemoryExporter(Arc<Mutex<Vec<SpanData>>>);

    impl SpanExporter for MemoryExporter {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            self.0.lock().extend(batch);
            Ok(())
        }
    }

    const PATH: &str = "/etcdserverpb.KV/Put";
    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
    const PARENT: &str = "b7ad6b7169203331";

    fn traces(rate_per_million: u32) -> (Traces, MemoryExporter) {
        let exporter = MemoryExporter::default();
        let provider = SdkTracerProvider::builder()
            .with_simple_exporter(exporter.clone())
            .with_sampler(sampler(rate_per_million))
            .build();
        (Traces::from_provider(provider), exporter)
    }

    /// Returns the headers of a caller with these trace flags. `01` means that the caller records the trace. Empty
    /// flags mean that the header is missing.
    fn headers(flags: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if !flags.is_empty() {
            headers.insert("traceparent", format!("00-{TRACE}-{PARENT}-{flags}").parse().unwrap());
        }
        headers
    }

    #[test]
    fn parent_sampling_decision_overrides_sampling_rate() {
        for (rate, flags, exported) in
            [(0, "", 0), (1_000_000, "", 1), (0, "01", 1), (1_000_000, "01", 1), (1_000_000, "00", 0), (0, "zz", 0)]
        {
            let (traces, exporter) = traces(rate);
            traces.start_rpc(PATH, &headers(flags)).end(Code::Ok);
            assert_eq!(exporter.0.lock().len(), exported, "{rate} {flags}");
        }
    }

    #[test]
    fn rpc_span_joins_trace_from_traceparent_header() {
        let (traces, exporter) = traces(0);
        traces.start_rpc(PATH, &headers("01")).end(Code::Ok);
        let spans = exporter.0.lock();
        assert_eq!(spans[0].name, "etcdserverpb.KV/Put");
        assert_eq!(spans[0].span_kind, SpanKind::Server);
        assert_eq!(spans[0].span_context.trace_id(), TraceId::from_hex(TRACE).unwrap());
        assert_eq!(spans[0].parent_span_id, SpanId::from_hex(PARENT).unwrap());
    }

    #[test]
    fn only_server_errors_mark_span_as_failed() {
        for (code, name, is_error) in
            [(Code::Ok, "OK", false), (Code::NotFound, "NOT_FOUND", false), (Code::Unavailable, "UNAVAILABLE", true)]
        {
            let (traces, exporter) = traces(1_000_000);
            traces.start_rpc(PATH, &headers("")).end(code);
            let spans = exporter.0.lock();
            assert_eq!(matches!(spans[0].status, Status::Error { .. }), is_error, "{name}");
            assert!(spans[0].attributes.contains(&KeyValue::new("rpc.response.status_code", name)), "{name}");
        }
    }

    #[tokio::test]
    async fn child_spans_are_created_only_inside_rpc_context() {
        let (traces, exporter) = traces(1_000_000);
        let call = traces.start_rpc(PATH, &headers(""));
        async {
            let span = child_span("propose", || vec![KeyValue::new("rev", 7)]);
            tokio::task::yield_now().await;
            drop(span);
        }
        .with_context(call.context())
        .await;
        assert!(child_span("elsewhere", || unreachable!("attributes must not be evaluated")).is_none());
        call.end(Code::Ok);
        let spans = exporter.0.lock();
        assert_eq!(spans.iter().map(|span| span.name.as_ref()).collect::<Vec<_>>(), ["propose", "etcdserverpb.KV/Put"]);
        assert_eq!(spans[0].parent_span_id, spans[1].span_context.span_id());
        assert_eq!(spans[0].span_context.trace_id(), spans[1].span_context.trace_id());
    }

    #[tokio::test]
    async fn unsampled_rpc_has_no_child_spans() {
        let (traces, exporter) = traces(0);
        let call = traces.start_rpc(PATH, &headers(""));
        let inner = async { child_span("propose", Vec::new).is_none() }.with_context(call.context()).await;
        call.end(Code::Ok);
        assert!(inner && exporter.0.lock().is_empty());
    }
}
