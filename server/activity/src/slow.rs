//! The log line of a slow request, with etcd's message and fields.

use crate::{Access, Call, Client, KeyRange};

const MAX_KEY_BYTES: usize = 256;
const MAX_RANGES: usize = 16;

pub fn log(call: &Call) {
    let outcome = &call.outcome;
    let started = jiff::Timestamp::now().saturating_sub(outcome.latency).unwrap_or_default();
    tracing::warn!(
        "start time" = %started,
        "time spent" = ?outcome.latency,
        remote = remote(&call.client),
        user = user(&call.client),
        "response type" = call.path,
        "response code" = ?outcome.code,
        "request count" = call.keys.iter().filter(|range| range.access == Access::Put).count(),
        "request size" = call.request_bytes,
        "response count" = outcome.count.max(outcome.deleted),
        "response size" = outcome.response_bytes,
        "request content" = content(&call.keys),
        "request stats"
    );
}

/// Formats the client's address. Go names the client of a Unix socket `@`.
pub fn remote(client: &Client) -> String {
    client.address.map_or_else(|| "@".to_owned(), |address| address.to_string())
}

pub fn user(client: &Client) -> String {
    client.name().escape_debug().to_string()
}

/// Formats a key or range like protobuf's text format.
pub fn range(key: &[u8], range_end: &[u8]) -> String {
    match range_end {
        [] => format!("key:{}", quote(key)),
        _ => format!("key:{} range_end:{}", quote(key), quote(range_end)),
    }
}

fn content(keys: &[KeyRange]) -> String {
    let ranges = keys.iter().take(MAX_RANGES).map(|keys| range(&keys.key, &keys.range_end));
    ranges.chain((keys.len() > MAX_RANGES).then(|| "...".to_owned())).collect::<Vec<_>>().join(" ")
}

fn quote(key: &[u8]) -> String {
    let prefix = &key[..key.len().min(MAX_KEY_BYTES)];
    let ellipsis = if prefix.len() < key.len() { "..." } else { "" };
    format!("\"{}{ellipsis}\"", prefix.escape_ascii())
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::capture::Capture;

    use super::*;

    #[test]
    fn line_names_client_and_keys_as_text() {
        let capture = Capture::start();
        let client = Client { user: Some("a\n\u{9b}".into()), certificate: None, address: "127.0.0.1:7".parse().ok() };
        let keys = vec![KeyRange { access: Access::Read, key: b"\"\x1b\xff"[..].into(), range_end: "z".into() }];
        log(&Call { client, keys, request_bytes: 8, ..Call::default() });
        let line: serde_json::Value = serde_json::from_str(&capture.lines()[0]).unwrap();
        assert_eq!(line["remote"], "127.0.0.1:7");
        assert_eq!(line["user"], r"a\n\u{9b}");
        assert_eq!(line["request content"], r#"key:"\"\x1b\xff" range_end:"z""#);
        assert_eq!(line["request size"], 8);
    }
}
