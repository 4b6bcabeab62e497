//! HTTP endpoints for operators and probes: `/health`, `/livez`, `/readyz`, `/version`, `/metrics` and `/debug/`.
//!
//! Paths, bodies and status codes are etcd's (`server/etcdserver/api/etcdhttp`), because probes in existing manifests
//! match on them.

mod access;
mod health;
mod info;
mod log_level;
mod pprof;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

pub use access::{AccessRules, check as check_access};
use axum::Router;
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use futures::future::BoxFuture;
use http::{Request, Version};
use hyper::body::Incoming;
use jiff::fmt::rfc2822::DateTimePrinter;
use quorate_member::takeover::EtcdVersion;
use quorate_telemetry::Handle;
use quorate_telemetry::metrics::Metrics;
use tonic::body::Body;
use tower::ServiceExt;

use super::listener::drain;

/// State of the member that the endpoints report. A read that takes longer than [`Admin::request_timeout`] counts as
/// failed.
pub trait Probe: Send + Sync + 'static {
    /// Returns the alarms of all members.
    fn alarms(&self) -> Vec<Alarm>;

    /// Returns a description of any corruption that this member has found in its own data.
    fn corruption(&self) -> Option<String> {
        None
    }

    /// Returns why the member hasn't started yet, or `None` once it has.
    fn waits_because(&self) -> Option<String> {
        None
    }

    /// Returns the leader's id, or `None` if no leader is known.
    fn leader(&self) -> Option<u64>;

    fn is_learner(&self) -> bool;

    fn versions(&self) -> Versions;

    /// Returns the etcd release that this member imitates on its peer port, until a takeover is finalized.
    fn etcd_version(&self) -> Option<EtcdVersion> {
        None
    }

    /// Returns the variables of `/debug/vars` except the command line, for example `raft.status`.
    fn vars(&self) -> Vec<(&'static str, serde_json::Value)>;

    /// Reads one key from the local store. The error message is sent to the client.
    fn serializable_read(&self) -> impl Future<Output = Result<(), String>> + Send;

    /// Reads one key after a quorum has confirmed that the local store has every acknowledged write.
    fn linearizable_read(&self) -> impl Future<Output = Result<(), String>> + Send;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alarm {
    NoSpace,
    Corrupt,
}

impl Alarm {
    fn name(self) -> &'static str {
        match self {
            Self::NoSpace => "NOSPACE",
            Self::Corrupt => "CORRUPT",
        }
    }
}

/// Cluster and storage versions. Each is `None` until the cluster has decided it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Versions {
    /// For example `3.7.0`.
    pub cluster: Option<String>,
    pub storage: Option<String>,
}

/// Shared state of the endpoints. Creates their routers.
pub struct Admin<P> {
    pub probe: Arc<P>,
    pub metrics: Arc<Metrics>,
    /// Timeout for a health check's read.
    pub request_timeout: Duration,
    /// Handle for changing the log level at run time. `None` disables both `/config/local/log` and `/debug/pprof/`.
    pub debug_log: Option<Handle>,
}

impl<P> Clone for Admin<P> {
    fn clone(&self) -> Self {
        let Self { probe, metrics, request_timeout, debug_log } = self;
        Self {
            probe: Arc::clone(probe),
            metrics: Arc::clone(metrics),
            request_timeout: *request_timeout,
            debug_log: debug_log.clone(),
        }
    }
}

impl<P: Probe> Admin<P> {
    /// Returns the routes for client listeners. The caller adds the fallback for unknown paths; [`not_found`] is etcd's
    /// response to them.
    pub fn client_router(&self) -> Router {
        let router = self
            .metrics_router()
            .route("/version", any(info::version::<P>))
            .route("/debug/vars", any(info::vars::<P>))
            .layer(axum::Extension(self.clone()));
        match self.debug_log.clone() {
            Some(log) => router.merge(pprof::router()).merge(log_level::router(log)),
            None => router,
        }
    }

    /// Returns the routes for peer listeners.
    pub fn version_router(&self) -> Router {
        Router::new().route("/version", any(info::peer_version::<P>)).layer(axum::Extension(self.clone()))
    }

    /// Returns the routes for `--listen-metrics-urls`: metrics and health only.
    pub fn metrics_router(&self) -> Router {
        health::router::<P>().route("/metrics", any(info::metrics::<P>)).layer(axum::Extension(self.clone()))
    }
}

pub fn serve(
    router: Router,
    request: Request<Incoming>,
) -> BoxFuture<'static, Result<http::Response<Body>, Infallible>> {
    let version = request.version();
    let drains = drain::can_drain(&request);
    let request = request.map(|body| {
        if drains { axum::body::Body::new(drain::DrainOnDrop::new(body)) } else { axum::body::Body::new(body) }
    });
    Box::pin(async move {
        let mut response = router.oneshot(request).await?;
        // An error can precede the end of the body. hyper then closes the connection without telling the client.
        if !drains && response.status() >= StatusCode::BAD_REQUEST {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // For HTTP/1.1, hyper adds the date.
        if version == Version::HTTP_2
            && let Some(date) = http_date()
        {
            response.headers_mut().entry(header::DATE).or_insert(date);
        }
        Ok(response.map(Body::new))
    })
}

fn http_date() -> Option<HeaderValue> {
    DateTimePrinter::new().timestamp_to_rfc9110_string(&jiff::Timestamp::now()).ok()?.parse().ok()
}

/// Returns etcd's response to an unknown path.
pub async fn not_found() -> Response {
    plain_error(StatusCode::NOT_FOUND, "404 page not found")
}

/// Builds an error response like Go's `http.Error`: the message, a newline and a header that disables content sniffing.
pub(crate) fn plain_error(status: StatusCode, text: &str) -> Response {
    let mut response = (status, format!("{text}\n")).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Returns an error response, unless the method is GET.
pub(crate) fn require_get(method: &Method) -> Option<Response> {
    if method == Method::GET {
        return None;
    }
    let mut response = plain_error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
    Some(response)
}

/// Returns the query parameters in order. A query that can't be parsed counts as empty.
fn query(uri: &Uri) -> Vec<(String, String)> {
    axum::extract::Query::try_from_uri(uri).map(|axum::extract::Query(pairs)| pairs).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use http_body_util::BodyExt as _;
    use quorate_telemetry::capture;
    use tower::ServiceExt as _;

    use super::*;

    #[derive(Clone)]
    struct FakeProbe {
        alarms: Vec<Alarm>,
        corruption: Option<String>,
        leader: Option<u64>,
        learner: bool,
        serializable_result: Result<(), String>,
        linearizable_result: Result<(), String>,
        versions: Versions,
        hangs: bool,
    }

    impl FakeProbe {
        fn healthy() -> Self {
            Self {
                alarms: Vec::new(),
                corruption: None,
                leader: Some(1),
                learner: false,
                serializable_result: Ok(()),
                linearizable_result: Ok(()),
                versions: Versions { cluster: Some("3.7.0".to_owned()), storage: Some("3.7.0".to_owned()) },
                hangs: false,
            }
        }
    }

    impl Probe for FakeProbe {
        fn alarms(&self) -> Vec<Alarm> {
            self.alarms.clone()
        }

        fn corruption(&self) -> Option<String> {
            self.corruption.clone()
        }

        fn leader(&self) -> Option<u64> {
            self.leader
        }

        fn is_learner(&self) -> bool {
            self.learner
        }

        fn versions(&self) -> Versions {
            self.versions.clone()
        }

        fn vars(&self) -> Vec<(&'static str, serde_json::Value)> {
            vec![("raft.status", serde_json::json!({"term": 2}))]
        }

        async fn serializable_read(&self) -> Result<(), String> {
            self.serializable_result.clone()
        }

        async fn linearizable_read(&self) -> Result<(), String> {
            if self.hangs {
                std::future::pending::<()>().await;
            }
            self.linearizable_result.clone()
        }
    }

    /// Sends a request, and returns the status, content type and body of the response.
    fn send(member: FakeProbe, method: &str, path: &str) -> (u16, String, String) {
        let admin = Admin {
            probe: Arc::new(member),
            metrics: Arc::new(Metrics::new(false)),
            request_timeout: Duration::from_millis(20),
            debug_log: None,
        };
        let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let response = admin.client_router().fallback(not_found).oneshot(request).await.unwrap();
            let status = response.status().as_u16();
            let content_type = response.headers()[header::CONTENT_TYPE].to_str().unwrap().to_owned();
            let body = response.into_body().collect().await.unwrap().to_bytes();
            (status, content_type, String::from_utf8(body.to_vec()).unwrap())
        })
    }

    const OK: &str = r#"{"health":"true","reason":""}"#;

    #[test]
    fn health_responses_match_etcd() {
        let no_space = || FakeProbe { alarms: vec![Alarm::NoSpace], ..FakeProbe::healthy() };
        let both = || FakeProbe { alarms: vec![Alarm::NoSpace, Alarm::Corrupt], ..FakeProbe::healthy() };
        let leaderless = || FakeProbe {
            leader: None,
            linearizable_result: Err("etcdserver: no leader".to_owned()),
            ..FakeProbe::healthy()
        };
        for (member, path, status, body) in [
            (FakeProbe::healthy(), "/health", 200, OK),
            (no_space(), "/health", 503, "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n"),
            (no_space(), "/health?exclude=NOSPACE", 200, OK),
            (both(), "/health?exclude=NOSPACE", 503, "{\"health\":\"false\",\"reason\":\"ALARM CORRUPT\"}\n"),
            (both(), "/health?exclude=NOSPACE&exclude=CORRUPT", 200, OK),
            (leaderless(), "/health", 503, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n"),
            (leaderless(), "/health?serializable=false", 503, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n"),
            (leaderless(), "/health?serializable=true", 200, OK),
            (
                FakeProbe {
                    linearizable_result: Err("etcdserver: request timed out".to_owned()),
                    ..FakeProbe::healthy()
                },
                "/health",
                503,
                "{\"health\":\"false\",\"reason\":\"RANGE ERROR:etcdserver: request timed out\"}\n",
            ),
            (
                FakeProbe { hangs: true, ..FakeProbe::healthy() },
                "/health",
                503,
                "{\"health\":\"false\",\"reason\":\"RANGE ERROR:context deadline exceeded\"}\n",
            ),
        ] {
            let expected = (status, "text/plain; charset=utf-8".to_owned(), body.to_owned());
            assert_eq!(send(member, "GET", path), expected, "{path}");
        }
    }

    #[test]
    fn corrupt_member_is_live_but_not_ready_or_healthy() {
        for (path, status) in [("/livez", 200), ("/health?serializable=true", 200), ("/readyz", 503), ("/health", 503)]
        {
            let corrupt = FakeProbe { corruption: Some("a flipped bit".to_owned()), ..FakeProbe::healthy() };
            let (found, _, body) = send(corrupt, "GET", path);
            assert_eq!((found, body.contains("a flipped bit")), (status, status == 503), "{path}: {body}");
        }
    }

    #[test]
    fn failed_health_check_logs_reason() {
        let lines = capture::lines(|| {
            send(FakeProbe { alarms: vec![Alarm::NoSpace], ..FakeProbe::healthy() }, "GET", "/health");
            send(FakeProbe { leader: None, ..FakeProbe::healthy() }, "GET", "/health");
            send(FakeProbe { linearizable_result: Err("no".to_owned()), ..FakeProbe::healthy() }, "GET", "/health");
        });
        for line in [
            r#"{"level":"warn","msg":"serving /health false due to an alarm","alarm":"NOSPACE"}"#,
            r#"{"level":"warn","msg":"serving /health false; no leader"}"#,
            r#"{"level":"warn","msg":"serving /health false; Range fails","error":"no"}"#,
        ] {
            assert!(lines.iter().any(|logged| logged == line), "{lines:?}");
        }
    }

    #[test]
    fn livez_and_readyz_list_their_checks() {
        let unhealthy = || FakeProbe {
            alarms: vec![Alarm::NoSpace, Alarm::Corrupt],
            learner: true,
            linearizable_result: Err("no leader".to_owned()),
            ..FakeProbe::healthy()
        };
        let all = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n";
        for (member, path, status, body) in [
            (FakeProbe::healthy(), "/livez", 200, "ok\n"),
            (FakeProbe::healthy(), "/livez?verbose", 200, "[+]serializable_read ok\nok\n"),
            (FakeProbe::healthy(), "/livez?verbose&exclude=serializable_read", 200, "ok\n"),
            (FakeProbe::healthy(), "/livez/serializable_read", 200, "ok\n"),
            (FakeProbe::healthy(), "/livez/linearizable_read", 404, "404 page not found\n"),
            (FakeProbe::healthy(), "/readyz?verbose", 200, all),
            (FakeProbe::healthy(), "/readyz?exclude=nope", 200, "ok\n"),
            (FakeProbe { alarms: vec![Alarm::NoSpace], ..FakeProbe::healthy() }, "/readyz", 200, "ok\n"),
            (
                unhealthy(),
                "/readyz",
                503,
                "[-]data_corruption failed: alarm activated: CORRUPT\n[+]serializable_read ok\n[-]linearizable_read failed: no leader\n[-]non_learner failed: not supported for learner\n\n",
            ),
            (unhealthy(), "/livez", 200, "ok\n"),
            (unhealthy(), "/readyz/serializable_read?verbose", 200, "[+]serializable_read ok\nok\n"),
            (unhealthy(), "/readyz?exclude=data_corruption&exclude=linearizable_read&exclude=non_learner", 200, "ok\n"),
        ] {
            let expected = (status, "text/plain; charset=utf-8".to_owned(), body.to_owned());
            assert_eq!(send(member, "GET", path), expected, "{path}");
        }
    }

    #[test]
    fn health_and_info_endpoints_only_allow_get() {
        for path in ["/health", "/livez", "/readyz/non_learner", "/version", "/debug/vars"] {
            for method in ["POST", "PUT", "DELETE", "HEAD"] {
                let (status, _, body) = send(FakeProbe::healthy(), method, path);
                assert_eq!(status, 405, "{method} {path}");
                assert!(body == "Method Not Allowed\n" || method == "HEAD", "{body}");
            }
        }
    }

    #[test]
    fn version_and_debug_vars_match_etcd_format() {
        assert_eq!(
            send(FakeProbe::healthy(), "GET", "/version"),
            (
                200,
                "application/json".to_owned(),
                r#"{"etcdserver":"3.7.3","etcdcluster":"3.7.0","storage":"3.7.0"}"#.to_owned()
            )
        );
        let (_, _, body) = send(FakeProbe { versions: Versions::default(), ..FakeProbe::healthy() }, "GET", "/version");
        assert_eq!(body, r#"{"etcdserver":"3.7.3","etcdcluster":"not_decided","storage":"unknown"}"#);
        let (status, content_type, body) = send(FakeProbe::healthy(), "GET", "/debug/vars");
        assert_eq!((status, content_type.as_str()), (200, "application/json; charset=utf-8"));
        assert!(
            body.starts_with("{\n\"cmdline\": [") && body.ends_with(",\n\"raft.status\": {\"term\":2}\n}\n"),
            "{body}"
        );
    }

    #[test]
    fn metrics_endpoint_accepts_any_http_method() {
        for method in ["GET", "POST"] {
            let (status, content_type, body) = send(FakeProbe::healthy(), method, "/metrics");
            assert_eq!(
                (status, content_type.as_str()),
                (200, "text/plain; version=0.0.4; charset=utf-8; escaping=underscores")
            );
            assert!(body.lines().any(|line| line == "etcd_server_has_leader 0"));
        }
    }

    #[test]
    fn metrics_listener_serves_only_metrics_and_health() {
        let admin = Admin {
            probe: Arc::new(FakeProbe::healthy()),
            metrics: Arc::new(Metrics::new(false)),
            request_timeout: Duration::from_secs(1),
            debug_log: None,
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            for (path, status) in [("/version", 404), ("/debug/vars", 404), ("/metrics", 200), ("/readyz", 200)] {
                let request = Request::builder().uri(path).body(Body::empty()).unwrap();
                let response = admin.metrics_router().fallback(not_found).oneshot(request).await.unwrap();
                assert_eq!(response.status().as_u16(), status, "{path}");
            }
        });
    }
}
