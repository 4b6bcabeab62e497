//! Scrapes and parses metrics in Prometheus's text format.

use http_body_util::{BodyExt, Limited};
use quorate_format::position::Position;
use quorate_format::short_error_chain;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;

/// Returns the body of `GET /metrics`. The caller sets the timeout.
pub async fn scrape(dialer: &Dialer, address: &Address, max_bytes: usize) -> Result<String, String> {
    let response = dialer.get(address, "/metrics").await.map_err(|error| short_error_chain(&error))?;
    if !response.status().is_success() {
        return Err(format!("the server returned {}", response.status()));
    }
    let body = Limited::new(response.into_body(), max_bytes).collect().await;
    let body = body.map_err(|error| short_error_chain(error.as_ref()))?.to_bytes();
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// Returns the value of a metric without labels.
pub fn value(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

/// Returns the value of a metric's only label.
pub fn label<'a>(text: &'a str, name: &str, label: &str) -> Option<&'a str> {
    let prefix = format!("{name}{{{label}=\"");
    let (value, _) = text.lines().find_map(|line| line.strip_prefix(&prefix)?.split_once('"'))?;
    Some(value)
}

pub fn auth_revision(text: &str) -> Option<u64> {
    value(text, "etcd_debugging_auth_revision").map(|value| value as u64)
}

/// Returns the name of a Quorate member's timeline, as `CLUSTER_ID[-NONCE]`.
pub fn timeline(text: &str) -> Option<&str> {
    label(text, "quorate_server_timeline", "timeline")
}

/// Returns the end of a Quorate member's Raft log.
pub fn last_entry(text: &str) -> Option<Position> {
    let part = |name: &str| value(text, &format!("quorate_server_last_entry_{name}")).map(|value| value as u64);
    Some(Position::new(part("term")?, part("index")?))
}
