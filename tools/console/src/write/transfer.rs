//! Exports and imports keys as JSON Lines.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::join_all;
use quorate_client::Error;
use quorate_client::key_range::KeyRange;
use quorate_client::scan::Scan;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use quorate_proto::mvccpb::KeyValue;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::key::is_unchanged;
use crate::read::Cluster;

pub(super) const CONCURRENT_WRITES: usize = 32;

/// Encodes a key-value pair as a JSON line. Bytes that aren't UTF-8 are base64-encoded.
fn line(kv: &KeyValue) -> String {
    let field = |bytes: &[u8]| match std::str::from_utf8(bytes) {
        Ok(text) => Value::from(text),
        Err(_) => json!({ "base64": STANDARD.encode(bytes) }),
    };
    format!("{}\n", json!({ "key": field(&kv.key), "value": field(&kv.value) }))
}

fn parse(line: &str) -> Option<(Bytes, Bytes)> {
    let kv: Value = serde_json::from_str(line).ok()?;
    let field = |name: &str| match kv.get(name)? {
        Value::String(text) => Some(Bytes::from(text.clone())),
        other => STANDARD.decode(other.get("base64")?.as_str()?).ok().map(Bytes::from),
    };
    Some((field("key").filter(|key| !key.is_empty())?, field("value")?))
}

/// Streams all keys under `prefix` at a single revision. Stops if the receiver is dropped.
pub(crate) async fn export(cluster: Cluster, prefix: Bytes, out: mpsc::Sender<io::Result<Bytes>>) -> Result<(), Error> {
    let mut scan = Scan::values(KeyRange::with_prefix(prefix), 0);
    while let Some(batch) = scan.next_batch(|range| cluster.range(range)).await? {
        let text: String = batch.iter().map(line).collect();
        if out.send(Ok(text.into())).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// How an import treats keys that exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ImportMode {
    /// Counts the keys without writing.
    DryRun,
    Add,
    Replace,
}

/// The result of an import or its dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImportSummary {
    pub new: usize,
    pub same: usize,
    /// Keys that exist with a different value.
    pub different: usize,
    /// Number of keys that weren't imported, because another client modified them after the dry run.
    pub skipped: usize,
    pub bad_lines: usize,
    /// The 1-based number of the first malformed line.
    pub first_bad_line: Option<usize>,
    /// The lowest revision at which an existing key was looked up. The real import gets this value from the dry run,
    /// and skips keys that were modified after it.
    pub revision: i64,
    /// The error that stopped the import.
    pub error: Option<String>,
}

impl ImportSummary {
    fn add(&mut self, (effect, read_at): (Effect, i64)) {
        let count = match effect {
            Effect::New => &mut self.new,
            Effect::Same => &mut self.same,
            Effect::Different => &mut self.different,
            Effect::Skipped => &mut self.skipped,
        };
        *count += 1;
        if self.revision == 0 || read_at < self.revision {
            self.revision = read_at;
        }
    }

    pub(crate) fn to_json(&self) -> String {
        let Self { new, same, different, skipped, bad_lines, first_bad_line, revision, error } = self;
        json!({
            "new": new,
            "same": same,
            "other": different,
            "kept": skipped,
            "bad": bad_lines,
            "firstBad": first_bad_line,
            "revision": revision,
            "error": error,
        })
        .to_string()
    }
}

/// Imports lines up to the first error. Keys that were written after `revision` stay as they are.
pub(crate) async fn import(cluster: &Cluster, lines: &str, mode: ImportMode, revision: i64) -> ImportSummary {
    let mut imported = ImportSummary::default();
    let lines: Vec<(usize, &str)> = (1..).zip(lines.lines()).filter(|(_, line)| !line.trim().is_empty()).collect();
    for batch in lines.chunks(CONCURRENT_WRITES) {
        let mut pairs = Vec::new();
        for (number, line) in batch {
            match parse(line) {
                Some(kv) => pairs.push(kv),
                None => {
                    imported.bad_lines += 1;
                    imported.first_bad_line.get_or_insert(*number);
                }
            }
        }
        let writes = pairs.into_iter().map(|(key, value)| import_one(cluster, key, value, mode, revision));
        for written in join_all(writes).await {
            match written {
                Ok(written) => imported.add(written),
                Err(error) => imported.error = Some(error.explanation()),
            }
        }
        if imported.error.is_some() {
            break;
        }
    }
    imported
}

/// The outcome of importing one key.
enum Effect {
    New,
    Same,
    Different,
    Skipped,
}

async fn import_one(
    cluster: &Cluster,
    key: Bytes,
    value: Bytes,
    mode: ImportMode,
    revision: i64,
) -> Result<(Effect, i64), Error> {
    let (current, read_at) = cluster.get(&key, 0).await?;
    let effect = match &current {
        None => Effect::New,
        Some(current) if current.value == value => Effect::Same,
        Some(_) => Effect::Different,
    };
    let should_write = match effect {
        Effect::New => mode != ImportMode::DryRun,
        Effect::Different => mode == ImportMode::Replace,
        Effect::Same | Effect::Skipped => false,
    };
    if !should_write {
        return Ok((effect, read_at));
    }
    let put = PutRequest { key: key.clone(), value, ignore_lease: current.is_some(), ..Default::default() };
    let put = RequestOp { request: Some(Request::RequestPut(put)) };
    let compare = vec![is_unchanged(KeyRange::single(key), revision)];
    let response = cluster.call(TxnRequest { compare, success: vec![put], failure: Vec::new() }).await?;
    Ok((if response.succeeded { effect } else { Effect::Skipped }, read_at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn export_line_round_trips_arbitrary_bytes() {
        for (key, value) in [(&b"/a"[..], &b"{\"b\":\n1}"[..]), (b"\xff\0", b"\xc3"), ("é".as_bytes(), b"")] {
            let kv = KeyValue {
                key: Bytes::copy_from_slice(key),
                value: Bytes::copy_from_slice(value),
                ..Default::default()
            };
            let line = line(&kv);
            assert_eq!(line.matches('\n').count(), 1, "{line}");
            assert_eq!(parse(&line), Some((kv.key, kv.value)), "{line}");
        }
        for bad in
            ["", "{}", "[]", r#"{"key":"","value":""}"#, r#"{"key":"a"}"#, r#"{"key":"a","value":{"base64":"%"}}"#]
        {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    /// An import skips keys that were modified after its dry run's revision. That revision must be the lowest of all
    /// reads, or a key written during the dry run could be overwritten.
    #[test]
    fn import_summary_counts_effects_and_keeps_lowest_revision() {
        let mut imported = ImportSummary::default();
        for written in [(Effect::New, 105), (Effect::Same, 103), (Effect::Different, 110)] {
            imported.add(written);
        }
        assert_eq!(
            imported,
            ImportSummary { new: 1, same: 1, different: 1, revision: 103, ..ImportSummary::default() }
        );
    }
}
