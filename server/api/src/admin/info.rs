//! Handlers for `/version`, `/metrics` and `/debug/vars`.

use axum::Extension;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_config::API_VERSION;
use quorate_telemetry::command_line;
use quorate_telemetry::gzip::gzip;
use quorate_telemetry::metrics::CONTENT_TYPE;

use super::{Admin, Probe, Versions, require_get};

pub(super) async fn version<P: Probe>(method: Method, Extension(admin): Extension<Admin<P>>) -> Response {
    version_response(&method, API_VERSION, &admin.probe.versions())
}

/// An etcd leader derives the cluster version from this response.
pub(super) async fn peer_version<P: Probe>(method: Method, Extension(admin): Extension<Admin<P>>) -> Response {
    let imitated = admin.probe.etcd_version().map(|version| version.to_string());
    version_response(&method, imitated.as_deref().unwrap_or(API_VERSION), &admin.probe.versions())
}

fn version_response(method: &Method, server: &str, versions: &Versions) -> Response {
    if let Some(refusal) = require_get(method) {
        return refusal;
    }
    // Keep etcd's key order: scripts extract values from this body without a JSON parser.
    let body = format!(
        r#"{{"etcdserver":"{server}","etcdcluster":"{}","storage":"{}"}}"#,
        versions.cluster.as_deref().unwrap_or("not_decided"),
        versions.storage.as_deref().unwrap_or("unknown"),
    );
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Returns the metrics. Like Prometheus' own handler, it accepts any method.
pub(super) async fn metrics<P: Probe>(Extension(admin): Extension<Admin<P>>, headers: HeaderMap) -> Response {
    // Some metrics need the store's lock, which a large write can hold for a long time.
    let Ok(text) = tokio::task::spawn_blocking(move || admin.metrics.render()).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    if !accepts_gzip(&headers) {
        return ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response();
    }
    match gzip(text.as_bytes()) {
        Ok(zipped) => {
            ([(header::CONTENT_TYPE, CONTENT_TYPE), (header::CONTENT_ENCODING, "gzip")], zipped).into_response()
        }
        Err(_) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response(),
    }
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    let encodings = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    encodings.flat_map(|value| value.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        name.trim().eq_ignore_ascii_case("gzip") && !matches!(weight.trim(), "q=0" | "q=0.0")
    })
}

/// Returns the variables in the format of Go's `expvar`, one per line.
pub(super) async fn vars<P: Probe>(method: Method, Extension(admin): Extension<Admin<P>>) -> Response {
    if let Some(refusal) = require_get(&method) {
        return refusal;
    }
    let mut vars = vec![("cmdline", serde_json::Value::from(command_line::public(std::env::args_os())))];
    vars.extend(admin.probe.vars());
    vars.sort_by_key(|(name, _)| *name);
    let lines: Vec<String> = vars.into_iter().map(|(name, value)| format!("\"{name}\": {value}")).collect();
    let body = format!("{{\n{}\n}}\n", lines.join(",\n"));
    ([(header::CONTENT_TYPE, "application/json; charset=utf-8")], body).into_response()
}
