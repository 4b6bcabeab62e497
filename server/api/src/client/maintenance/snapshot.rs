//! `Maintenance.Snapshot`: sends the store as a bbolt file, which etcd's own tools can read, followed by its SHA-256
//! hash.
//!
//! The file is first written to disk from one consistent view of the store. Its size must be known before the first
//! chunk is sent, and a slow client must not keep the view open.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures::Stream;
use quorate_consensus as consensus;
use quorate_format::bbolt;
use quorate_format::go_size::format_size;
use quorate_machine::background::{self, YieldTimer};
use quorate_member::data_dir::OUTGOING_PREFIX;
use quorate_member::full_disk;
use quorate_member::takeover::EtcdVersion;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::{self as store, Bucket, ExportMeta, MemberRows};
use quorate_telemetry::metrics::Metrics;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::client::member::Member;
use crate::coop;

pub type ChunkStream = Pin<Box<dyn Stream<Item = Result<pb::SnapshotResponse, Status>> + Send>>;

/// Size of a chunk; etcd's value.
const CHUNK_BYTES: usize = 32 << 10;
/// Number of chunks to read ahead of the client.
const READ_AHEAD_CHUNKS: usize = 16;
/// Free space is rechecked each time this many bytes have been written.
const SPACE_CHECK_BYTES: usize = 16 << 20;

pub async fn start(member: &Member, metrics: &Arc<Metrics>) -> Result<ChunkStream, Status> {
    let started = Instant::now();
    let exporting = member.clone();
    let version = member.storage_version().unwrap_or_default();
    let file = background::run("snapshot", move || export(&exporting))
        .await
        .map_err(|error| Status::internal(error.to_string()))?
        .map_err(|error| {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to write a database snapshot");
            Status::internal(format!("etcdserver: failed to write the snapshot: {error}"))
        })?;
    let (chunks, stream) = tokio::sync::mpsc::channel(READ_AHEAD_CHUNKS);
    let metrics = metrics.clone();
    let sending = move || match send(file, version, &chunks) {
        Ok(()) => metrics.disk.backend_snapshot_duration.observe(started.elapsed().as_secs_f64()),
        Err(error) => {
            // Ignore the error: the client may have disconnected.
            let _ = chunks.blocking_send(Err(Status::internal(format!("failed to read the snapshot: {error}"))));
        }
    };
    background::start("snapshot", sending).await.map_err(|error| Status::internal(error.to_string()))?;
    Ok(Box::pin(coop::with_yields(ReceiverStream::new(stream), CHUNK_BYTES)))
}

#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("the store can't be read")]
    Store(#[from] store::Error),
    #[error("the file can't be written")]
    File(#[from] io::Error),
    #[error("the database can't be written")]
    Database(#[from] bbolt::Error),
    #[error("not enough free disk space on the member")]
    NoSpace,
}

/// Monitors free space during an export. The file is as large as the database, and could otherwise leave no space for
/// the WAL and the store.
struct SpaceCheck<F> {
    /// Returns true if this many more bytes can be written before the disk counts as full.
    has_space: F,
    unchecked_bytes: usize,
}

impl<F: Fn(u64) -> bool> SpaceCheck<F> {
    fn new(has_space: F) -> Self {
        Self { has_space, unchecked_bytes: 0 }
    }

    /// Records that the export has written `bytes`. After every [`SPACE_CHECK_BYTES`], checks the disk, and fails if it
    /// has too little free space to reach the next check.
    fn consume(&mut self, bytes: usize) -> Result<(), ExportError> {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes < SPACE_CHECK_BYTES {
            return Ok(());
        }
        let counted = std::mem::take(&mut self.unchecked_bytes);
        if (self.has_space)(counted as u64) { Ok(()) } else { Err(ExportError::NoSpace) }
    }
}

/// Writes the store's buckets to a bbolt file. The file is unlinked at once, so its space is freed when it is closed.
fn export(member: &Member) -> Result<File, ExportError> {
    let mut space = SpaceCheck::new(|bytes: u64| full_disk::has_free_space(member.snapshot_dir(), bytes));
    // The file will have about this size.
    space.consume(usize::try_from(member.store().size().in_use).unwrap_or_default())?;
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let path = member.snapshot_dir().join(format!("{OUTGOING_PREFIX}{}-{number}.db", std::process::id()));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(&path)?;
    let mut database = bbolt::RowWriter::create(file)?;
    let (mut next_bucket, mut slices) = (0, YieldTimer::start());
    let etcd_version = member.raft().mixed().map(|mixed| mixed.etcd_version());
    let written = member.store().export(member_rows, |bucket, key, value| -> Result<(), ExportError> {
        // Create empty buckets, too, because etcd's tools expect them.
        while let Some(next) = Bucket::ALL.get(next_bucket).filter(|next| **next <= bucket) {
            database.begin(next.name())?;
            next_bucket += 1;
        }
        slices.maybe_yield();
        space.consume(key.len() + value.len())?;
        match etcd_version.filter(|_| bucket == Bucket::Meta && key == b"storageVersion") {
            None => database.put(bucket.name(), key, value)?,
            Some(etcd) => {
                if let Some(version) = storage_version(value, etcd) {
                    database.put(bucket.name(), key, version.to_string().as_bytes())?;
                }
            }
        }
        Ok(())
    });
    written?;
    for bucket in &Bucket::ALL[next_bucket..] {
        database.begin(bucket.name())?;
    }
    Ok(database.finish()?.0)
}

/// Adapts the exported storage version to the etcd release of a mixed cluster. Before 3.6, databases have none.
fn storage_version(exported: &[u8], etcd: EtcdVersion) -> Option<EtcdVersion> {
    let version = EtcdVersion::parse(str::from_utf8(exported).ok()?)?.min(EtcdVersion { patch: 0, ..etcd });
    (version >= EtcdVersion::new(3, 6, 0)).then_some(version)
}

/// Converts the stored Raft membership to etcd's `members` bucket and `confState`.
fn member_rows(exported: &ExportMeta) -> MemberRows {
    let members = exported.membership.as_ref().map(|(_, data)| consensus::members_of(data));
    let members = match members {
        Some(Ok(members)) => members,
        // Export no members if the membership is missing or can't be decoded.
        Some(Err(_)) | None => return MemberRows::default(),
    };
    let ids =
        |learners: bool| members.iter().filter(move |member| member.is_learner == learners).map(|member| member.id);
    let mut state = serde_json::json!({ "voters": ids(false).collect::<Vec<_>>(), "auto_leave": false });
    let learners: Vec<u64> = ids(true).collect();
    if !learners.is_empty() {
        state["learners"] = learners.into();
    }
    let mut rows: Vec<(Bytes, Bytes)> = members
        .iter()
        .map(|member| {
            let attrs = exported.attributes.iter().find(|(id, _)| *id == member.id).map(|(_, attrs)| attrs.clone());
            let attrs = attrs.unwrap_or_default();
            let mut row = serde_json::json!({ "id": member.id, "peerURLs": member.peer_urls });
            if member.is_learner {
                row["isLearner"] = true.into();
            }
            if !attrs.name.is_empty() {
                row["name"] = attrs.name.into();
            }
            if !attrs.client_urls.is_empty() {
                row["clientURLs"] = attrs.client_urls.into();
            }
            (Bytes::from(format!("{:x}", member.id)), Bytes::from(row.to_string()))
        })
        .collect();
    rows.sort();
    MemberRows { members: rows, conf_state: Some(Bytes::from(state.to_string())) }
}

fn send(
    mut file: File,
    version: String,
    chunks: &tokio::sync::mpsc::Sender<Result<pb::SnapshotResponse, Status>>,
) -> io::Result<()> {
    let (started, total_bytes) = (Instant::now(), file.metadata()?.len());
    let (size, storage_version) = (format_size(total_bytes), version.clone());
    tracing::info!(total_bytes, size, storage_version, "sending database snapshot to client");
    let mut remaining = total_bytes;
    file.rewind()?;
    let (mut hash, mut slices) = (Context::new(&SHA256), YieldTimer::start());
    while remaining > 0 {
        let mut blob = vec![0; CHUNK_BYTES.min(remaining as usize)];
        file.read_exact(&mut blob)?;
        hash.update(&blob);
        slices.maybe_yield();
        remaining -= blob.len() as u64;
        let chunk = pb::SnapshotResponse {
            header: None,
            remaining_bytes: remaining,
            blob: Bytes::from(blob),
            version: version.clone(),
        };
        if chunks.blocking_send(Ok(chunk)).is_err() {
            tracing::warn!(remaining, "client disconnected during snapshot transfer");
            return Ok(());
        }
    }
    let digest = pb::SnapshotResponse {
        header: None,
        remaining_bytes: 0,
        blob: Bytes::copy_from_slice(hash.finish().as_ref()),
        version,
    };
    // Ignore a send error, which means that the client has disconnected. The client can tell from the missing SHA-256
    // hash that its snapshot is incomplete.
    let _ = chunks.blocking_send(Ok(digest));
    tracing::info!(
        total_bytes,
        size,
        took = ?started.elapsed(),
        storage_version,
        "successfully sent database snapshot to client"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::io::Write;

    use quorate_telemetry::capture;

    use super::*;

    #[test]
    fn storage_version_is_one_that_etcd_accepts() {
        let for_3_6 = |exported: &str| storage_version(exported.as_bytes(), EtcdVersion::new(3, 6, 8));
        assert_eq!(["3.6.0", "3.7.0"].map(for_3_6), [Some(EtcdVersion::new(3, 6, 0)); 2]);
        assert_eq!(["3.0.0", "3.5.0"].map(for_3_6), [None; 2]);
    }

    #[test]
    fn snapshot_transfer_is_logged_like_etcd() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"rows").unwrap();
        let (chunks, _stream) = tokio::sync::mpsc::channel(2);
        let lines = capture::lines(|| send(file, "3.7.0".to_owned(), &chunks).unwrap());
        let size = r#""total-bytes":4,"size":"4 B","#;
        assert_eq!(
            lines[0],
            format!(
                r#"{{"level":"info","msg":"sending database snapshot to client",{size}"storage-version":"3.7.0"}}"#
            )
        );
        let sent = format!(r#"{{"level":"info","msg":"successfully sent database snapshot to client",{size}"took":"#);
        assert!(lines[1].starts_with(&sent), "{lines:?}");
    }

    #[test]
    fn snapshot_export_aborts_before_disk_is_full() {
        let with_free = |free_bytes: u64| SpaceCheck::new(move |bytes: u64| bytes <= free_bytes);
        assert!(with_free(0).consume(1000).is_ok(), "a small file needs no check");
        assert!(with_free(30 << 20).consume(20 << 20).is_ok());
        assert!(matches!(with_free(30 << 20).consume(40 << 20), Err(ExportError::NoSpace)));

        let free_bytes = Cell::new(100 << 20);
        let mut space = SpaceCheck::new(|bytes: u64| bytes <= free_bytes.get());
        while space.consume(1 << 20).is_ok() {
            free_bytes.set(free_bytes.get() - (1 << 20));
        }
        assert!(free_bytes.get() > 0);
    }
}
