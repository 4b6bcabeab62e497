//! `quorate-backup list`

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use jiff::Timestamp;
use object_store::ObjectStore;
use serde_json::{Value, json};

use super::flags::OptionalStore;
use crate::catalogue;
use crate::changes::{ChunkStore, Survey};
use crate::codec::DecryptionKeys;
use crate::report::Failure;
use crate::timeline::TimelineId;

/// Maximum number of clusters in the result, which must fit in 4 KiB. Each takes up to 240 bytes.
const RECORDED_MAX: usize = 14;

#[derive(clap::Args)]
pub struct List {
    #[command(flatten)]
    source: OptionalStore,
}

pub async fn run(List { source }: List) -> Result<Value, Failure> {
    let store = source.open()?;
    let listed = catalogue::list(&*store, None).await?;
    let mut report = json!({"catalogue": listed.summary()});
    // The credentials may cover only the backups, and the key is optional here.
    let recorded = recorded(&store, &source.access.keys().unwrap_or_default()).await.unwrap_or_else(|failure| {
        tracing::warn!(error = failure.message, "can't list the recorded changes");
        report["warning"] = json!("the recorded changes can't be listed; the log says why");
        BTreeMap::new()
    });
    let mut out = std::io::stdout().lock();
    for entry in &listed.entries {
        let mut line = json!(entry.manifest.report());
        line["storedBytes"] = json!(entry.stored_bytes);
        if let Some((time, revision)) = recorded.get(&entry.manifest.timeline_id()) {
            line["recordedTo"] = json!({"revision": revision, "time": time});
        }
        // Writing fails if the reader has closed the pipe.
        if writeln!(out, "{line}").is_err() {
            break;
        }
    }
    let mut newest_first: Vec<_> = recorded.into_iter().collect();
    newest_first.sort_by_key(|(_, end)| std::cmp::Reverse(*end));
    let clusters = newest_first.into_iter().take(RECORDED_MAX).map(|(timeline, (time, revision))| {
        let mut cluster = json!({"clusterId": format!("{:x}", timeline.cluster_id), "timeline": timeline, "revision": revision, "time": time});
        if let Some(branch) = timeline.branch {
            cluster["branch"] = json!(branch);
        }
        cluster
    });
    report["recorded"] = clusters.collect();
    Ok(report)
}

/// Returns the last time and revision of each change log.
async fn recorded(
    store: &Arc<dyn ObjectStore>,
    keys: &DecryptionKeys,
) -> Result<BTreeMap<TimelineId, (Timestamp, i64)>, Failure> {
    let mut ends = BTreeMap::new();
    for (timeline, log) in Survey::list(&**store, None).await?.logs {
        let chunk_store = ChunkStore::for_timeline(&timeline, store.clone(), keys.clone());
        let Some(log) = chunk_store.without_abandoned(Some(log)).await? else { continue };
        let (_, time) = log.last.times(&chunk_store).await?;
        ends.insert(timeline, (time, log.revision()));
    }
    Ok(ends)
}
