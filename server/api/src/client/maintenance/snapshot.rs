//! `Maintenance.Snapshot`: sends the store as a bbolt file, which etcd's own tools can read, followed by its SHA-256
//! hash.
//!
//! The file is encoded from one view of the store while it is sent. A temporary file would need as much disk space, and
//! its writeback would stall the WAL's fsyncs.

use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use quorate_consensus as consensus;
use quorate_format::bbolt::{self, FileLayout, SequentialFile};
use quorate_format::file::origin::TAKEOVER_KEY;
use quorate_format::go_size::format_size;
use quorate_machine::background::{self, YieldTimer};
use quorate_machine::pacing::Pacer;
use quorate_member::takeover::EtcdVersion;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::{self as store, Bucket, ExportMeta, ExportView, MemberRows};
use quorate_telemetry::metrics::Metrics;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::hasher::Hasher;
use crate::client::kv::large::{MAX_STALL, spawn_for_error};
use crate::client::member::Member;
use crate::{coop, status};

type Chunk = Result<pb::SnapshotResponse, Status>;
pub type ChunkStream = Pin<Box<dyn Stream<Item = Chunk> + Send>>;

/// Size of a chunk; etcd's value.
const CHUNK_BYTES: usize = 32 << 10;
/// Number of chunks to read ahead of the client.
const READ_AHEAD_CHUNKS: usize = 16;
/// Limits the wait for a read index, because a snapshot must also work without a quorum.
const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn start(member: &Member, metrics: &Arc<Metrics>) -> Result<ChunkStream, Status> {
    // A follower may not have applied the last acknowledged writes yet.
    let _ = tokio::time::timeout(READ_BARRIER_TIMEOUT, member.raft().read_barrier()).await;
    let (started, store, metrics) = (Instant::now(), member.store().clone(), metrics.clone());
    let version = member.storage_version().unwrap_or_default();
    let etcd_version = member.raft().capabilities().etcd_version;
    let (chunks, mut stream) = mpsc::channel(READ_AHEAD_CHUNKS);
    let sending = move || match store.with_export_view(|view| send(view, &version, etcd_version, &chunks)) {
        Ok(()) => metrics.disk.backend_snapshot_duration.observe(started.elapsed().as_secs_f64()),
        Err(ExportError::Disconnected { remaining }) => {
            tracing::warn!(remaining, "client disconnected during snapshot transfer");
        }
        Err(error) => {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to write a database snapshot");
            let status = Status::internal(format!("etcdserver: failed to write the snapshot: {error}"));
            // Ignore the error: the client may have disconnected.
            let _ = chunks.blocking_send(Err(status));
        }
    };
    background::start("snapshot", sending).await.map_err(|error| Status::internal(error.to_string()))?;
    // An unreadable store fails the RPC before its response starts.
    let first = stream.recv().await.ok_or_else(|| Status::internal("the thread snapshot has panicked"))??;
    let stream = futures::stream::iter([Ok(first)]).chain(until_stalled(stream));
    Ok(Box::pin(coop::with_yields(stream, CHUNK_BYTES)))
}

/// Ends the export if the client stops reading, because its view keeps obsolete SST files.
fn until_stalled(mut chunks: mpsc::Receiver<Chunk>) -> impl Stream<Item = Chunk> {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_CHUNKS);
    let forwarding = Box::pin(async move {
        while let Some(chunk) = chunks.recv().await {
            sender.send_timeout(chunk, MAX_STALL).await.map_err(|_| status::stalled_client())?;
        }
        Ok(())
    });
    ReceiverStream::new(receiver).chain(spawn_for_error(forwarding))
}

#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("the store can't be read")]
    Store(#[from] store::Error),
    #[error("the database can't be written")]
    Database(#[from] bbolt::Error),
    #[error("the database can't be hashed")]
    Hash(#[source] io::Error),
    #[error("two reads of the store have returned different rows")]
    Changed,
    #[error("the client has disconnected")]
    Disconnected { remaining: u64 },
}

fn send(
    view: &ExportView<'_>,
    storage_version: &str,
    etcd_version: Option<EtcdVersion>,
    chunks: &mpsc::Sender<Chunk>,
) -> Result<(), ExportError> {
    // The first pass isn't paced: the client gets nothing meanwhile, and may have a fixed timeout for that.
    let check_client = |_| if chunks.is_closed() { Err(ExportError::Disconnected { remaining: 0 }) } else { Ok(()) };
    let layout = export(view, etcd_version, SequentialFile::first_pass(), check_client)?;
    let (started, total_bytes, size) = (Instant::now(), layout.size_bytes, format_size(layout.size_bytes));
    tracing::info!(total_bytes, size, storage_version, "sending database snapshot to client");
    let mut hasher = Hasher::start().map_err(ExportError::Hash)?;
    let mut writer =
        ChunkWriter { chunks, storage_version, blob: Vec::new(), remaining: total_bytes, hasher: &mut hasher };
    let mut pacer = Pacer::for_transfer("snapshot");
    let sent = export(view, etcd_version, SequentialFile::second_pass(&layout, &mut writer), |bytes| {
        pacer.pace(bytes);
        Ok(())
    });
    if chunks.is_closed() {
        return Err(ExportError::Disconnected { remaining: writer.remaining });
    }
    if sent? != layout {
        return Err(ExportError::Changed);
    }
    writer.flush().map_err(|_| ExportError::Disconnected { remaining: writer.remaining })?;
    let hash = Bytes::copy_from_slice(hasher.finish().map_err(ExportError::Hash)?.as_ref());
    chunks
        .blocking_send(Ok(response(hash, 0, storage_version)))
        .map_err(|_| ExportError::Disconnected { remaining: 0 })?;
    tracing::info!(
        total_bytes,
        size,
        took = ?started.elapsed(),
        storage_version,
        "successfully sent database snapshot to client"
    );
    Ok(())
}

/// Writes the store's buckets as a bbolt file. Calls `before_row` with the size of each row.
fn export(
    view: &ExportView<'_>,
    etcd_version: Option<EtcdVersion>,
    file: SequentialFile<impl Write>,
    mut before_row: impl FnMut(usize) -> Result<(), ExportError>,
) -> Result<FileLayout, ExportError> {
    let mut database = bbolt::RowWriter::create(file)?;
    let (mut next_bucket, mut slices) = (0, YieldTimer::start());
    let written = view.export(member_rows, |bucket, key, value| -> Result<(), ExportError> {
        // Create empty buckets, too, because etcd's tools expect them.
        while let Some(next) = Bucket::ALL.get(next_bucket).filter(|next| **next <= bucket) {
            if *next == Bucket::Key && etcd_version.is_some() {
                database.put(Bucket::Cluster.name(), TAKEOVER_KEY, b"mixed")?;
            }
            database.begin(next.name())?;
            next_bucket += 1;
        }
        slices.maybe_yield();
        before_row(key.len() + value.len())?;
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
    Ok(database.finish()?.0.into_layout())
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

fn response(blob: Bytes, remaining_bytes: u64, storage_version: &str) -> pb::SnapshotResponse {
    pb::SnapshotResponse { header: None, remaining_bytes, blob, version: storage_version.to_owned() }
}

/// Sends the bytes of the file as responses. Fails only if the client has disconnected.
struct ChunkWriter<'a> {
    chunks: &'a mpsc::Sender<Chunk>,
    storage_version: &'a str,
    blob: Vec<u8>,
    remaining: u64,
    hasher: &'a mut Hasher,
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.blob.len() == CHUNK_BYTES {
            self.flush()?;
        }
        let length = bytes.len().min(CHUNK_BYTES - self.blob.len());
        self.blob.extend_from_slice(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.blob.is_empty() {
            return Ok(());
        }
        let blob = Bytes::from(std::mem::take(&mut self.blob));
        self.hasher.update(blob.clone());
        self.remaining = self.remaining.saturating_sub(blob.len() as u64);
        let chunk = response(blob, self.remaining, self.storage_version);
        self.chunks.blocking_send(Ok(chunk)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::digest::{SHA256, digest};
    use quorate_format::position::Position;
    use quorate_store::backend::MemoryBackend;
    use quorate_store::{Store, Writer, apply};
    use quorate_telemetry::capture;

    use super::*;

    fn open() -> (Store, Writer) {
        Store::open_on(Arc::new(MemoryBackend::default()), store::Options::default()).unwrap()
    }

    fn put(writer: &mut Writer, index: u64) {
        let put = pb::PutRequest { key: "key".into(), value: vec![7; 100_000].into(), ..Default::default() };
        let request = pb::InternalRaftRequest { put: Some(put), ..Default::default() };
        let payload = apply::Payload::decode(prost::Message::encode_to_vec(&request).into()).unwrap();
        assert!(writer.apply(vec![apply::Entry { position: Position::new(1, index), payload }]).unwrap()[0].is_ok());
    }

    fn responses(view: &ExportView<'_>) -> Vec<pb::SnapshotResponse> {
        let (chunks, mut stream) = mpsc::channel(100);
        send(view, "3.7.0", None, &chunks).unwrap();
        std::iter::from_fn(|| stream.try_recv().ok()).map(Result::unwrap).collect()
    }

    #[test]
    fn storage_version_is_one_that_etcd_accepts() {
        let for_3_6 = |exported: &str| storage_version(exported.as_bytes(), EtcdVersion::new(3, 6, 8));
        assert_eq!(["3.6.0", "3.7.0"].map(for_3_6), [Some(EtcdVersion::new(3, 6, 0)); 2]);
        assert_eq!(["3.0.0", "3.5.0"].map(for_3_6), [None; 2]);
    }

    #[test]
    fn snapshot_transfer_is_logged_like_etcd() {
        let (store, _writer) = open();
        let lines = capture::lines(|| drop(store.with_export_view(responses)));
        let size = r#""total-bytes":20480,"size":"20 kB","#;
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
    fn chunks_count_down_to_hash_and_exclude_later_writes() {
        let (store, mut writer) = open();
        put(&mut writer, 1);
        let mut chunks = store.with_export_view(responses);
        store.with_export_view(|view| {
            put(&mut writer, 2);
            assert!(responses(view) == chunks);
        });
        let hash = chunks.pop().unwrap().blob;
        let file: Vec<u8> = chunks.iter().flat_map(|chunk| chunk.blob.to_vec()).collect();
        assert_eq!(&hash[..], digest(&SHA256, &file).as_ref());
        for (number, chunk) in (1..).zip(&chunks) {
            assert_eq!(chunk.remaining_bytes, file.len().saturating_sub(number * CHUNK_BYTES) as u64);
        }
    }

    #[test]
    fn disconnect_ends_export() {
        let ((store, _writer), (chunks, stream)) = (open(), mpsc::channel(1));
        drop(stream);
        let sent = store.with_export_view(|view| send(view, "3.7.0", None, &chunks));
        assert!(matches!(sent, Err(ExportError::Disconnected { .. })), "{sent:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn export_ends_when_client_stops_reading() {
        let (chunks, receiver) = mpsc::channel(1);
        let (unread, started) = (until_stalled(receiver), tokio::time::Instant::now());
        while chunks.send(Ok(pb::SnapshotResponse::default())).await.is_ok() {}
        assert!(started.elapsed() >= MAX_STALL);
        assert!(unread.collect::<Vec<_>>().await.pop().unwrap().is_err());
    }
}
