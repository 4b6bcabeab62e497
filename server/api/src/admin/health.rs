//! Health checks: handlers for `/health`, `/livez` (liveness probe) and `/readyz` (readiness probe).

use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Extension, Router};

use super::{Admin, Alarm, Probe, plain_error, query, require_get};

/// Individual check of `/livez` or `/readyz`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run<P: Probe>(self, admin: &Admin<P>) -> Result<(), String> {
        match self {
            Self::DataCorruption if admin.probe.alarms().contains(&Alarm::Corrupt) => {
                Err(format!("alarm activated: {}", Alarm::Corrupt.name()))
            }
            Self::DataCorruption => admin.probe.corruption().map_or(Ok(()), Err),
            Self::NonLearner if admin.probe.is_learner() => Err("not supported for learner".to_owned()),
            Self::NonLearner => Ok(()),
            Self::SerializableRead => read(admin, true).await,
            Self::LinearizableRead => read(admin, false).await,
        }
    }
}

const LIVEZ: &[Check] = &[Check::SerializableRead];
const READYZ: &[Check] = &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

pub(super) fn router<P: Probe>() -> Router {
    let mut router = Router::new().route("/health", any(health::<P>));
    for (kind, checks) in [("livez", LIVEZ), ("readyz", READYZ)] {
        let all = move |method: Method, uri: Uri, Extension(admin): Extension<Admin<P>>| async move {
            let excluded = query_values(&uri, "exclude");
            let (skipped, included): (Vec<Check>, Vec<Check>) =
                checks.iter().partition(|check| excluded.iter().any(|name| name == check.name()));
            if excluded.iter().any(|name| !skipped.iter().any(|check| check.name() == name)) {
                tracing::warn!("missing-health-checks" = ?excluded, "some health checks cannot be excluded");
            }
            run_checks(&method, &uri, kind, &included, &admin).await
        };
        router = router.route(&format!("/{kind}"), any(all));
        for check in checks {
            let one = move |method: Method, uri: Uri, Extension(admin): Extension<Admin<P>>| async move {
                run_checks(&method, &uri, kind, &[*check], &admin).await
            };
            router = router.route(&format!("/{kind}/{}", check.name()), any(one));
        }
    }
    router
}

/// Runs the checks one after another. The response lists all results if a check fails, or if the query contains
/// `verbose`.
async fn run_checks<P: Probe>(
    method: &Method,
    uri: &Uri,
    kind: &'static str,
    checks: &[Check],
    admin: &Admin<P>,
) -> Response {
    if let Some(refusal) = require_get(method) {
        return refusal;
    }
    // etcd has no such check, because it serves no probes before it has started. A restart wouldn't help.
    let waiting = admin.probe.waits_because().filter(|_| kind == "readyz");
    let mut healthy = waiting.is_none();
    let mut report = waiting.map(|reason| format!("[-]started failed: {reason}\n")).unwrap_or_default();
    for check in checks {
        let result = check.run(admin).await;
        admin.metrics.server.record_healthcheck(kind, check.name(), result.is_ok());
        match result {
            Ok(()) => report.push_str(&format!("[+]{} ok\n", check.name())),
            Err(reason) => {
                healthy = false;
                report.push_str(&format!("[-]{} failed: {reason}\n", check.name()));
            }
        }
    }
    if !healthy {
        tracing::error!(path = uri.path(), reason = report.as_str(), "status-code" = 503, "Health check error");
        return plain_error(StatusCode::SERVICE_UNAVAILABLE, &report);
    }
    let verbose = query(uri).iter().any(|(name, _)| name == "verbose");
    let mut response = if verbose { report + "ok\n" } else { "ok\n".to_owned() }.into_response();
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

async fn health<P: Probe>(method: Method, uri: Uri, Extension(admin): Extension<Admin<P>>) -> Response {
    if let Some(refusal) = require_get(&method) {
        return refusal;
    }
    let excluded = query_values(&uri, "exclude");
    // If the parameter is repeated, only its first value counts.
    let serializable =
        query(&uri).into_iter().find(|(name, _)| name == "serializable").is_some_and(|(_, value)| value == "true");
    let reason = unhealthy_reason(&admin, &excluded, serializable).await;
    let body = serde_json::json!({
        "health": if reason.is_none() { "true" } else { "false" },
        "reason": reason.clone().unwrap_or_default(),
    })
    .to_string();
    if reason.is_none() {
        admin.metrics.server.health_success.inc();
        return body.into_response();
    }
    admin.metrics.server.health_failures.inc();
    tracing::warn!(output = body.as_str(), "status-code" = 503, "/health error");
    plain_error(StatusCode::SERVICE_UNAVAILABLE, &body)
}

/// Returns the first problem, in etcd's order: alarms, missing leader, failed read. Known corruption counts as a failed
/// read.
async fn unhealthy_reason<P: Probe>(admin: &Admin<P>, excluded: &[String], serializable: bool) -> Option<String> {
    let raised = admin.probe.alarms().into_iter().find(|alarm| !excluded.iter().any(|name| name == alarm.name()));
    if let Some(alarm) = raised {
        tracing::warn!(alarm = alarm.name(), "serving /health false due to an alarm");
        return Some(format!("ALARM {}", alarm.name()));
    }
    if !serializable && admin.probe.leader().is_none() {
        tracing::warn!("serving /health false; no leader");
        return Some("RAFT NO LEADER".to_owned());
    }
    // Liveness probes use serializable reads. Don't fail them, because a restart doesn't repair corruption.
    if let Some(corruption) = admin.probe.corruption().filter(|_| !serializable) {
        return Some(corruption);
    }
    let error = read(admin, serializable).await.err()?;
    tracing::warn!(error, "serving /health false; Range fails");
    Some(format!("RANGE ERROR:{error}"))
}

async fn read<P: Probe>(admin: &Admin<P>, serializable: bool) -> Result<(), String> {
    let read = async {
        if serializable { admin.probe.serializable_read().await } else { admin.probe.linearizable_read().await }
    };
    match tokio::time::timeout(admin.request_timeout, read).await {
        Ok(result) => result,
        Err(_) => Err("context deadline exceeded".to_owned()),
    }
}

/// Returns all non-empty values of a parameter that may be repeated.
fn query_values(uri: &Uri, name: &str) -> Vec<String> {
    query(uri).into_iter().filter(|(key, value)| key == name && !value.is_empty()).map(|(_, value)| value).collect()
}
