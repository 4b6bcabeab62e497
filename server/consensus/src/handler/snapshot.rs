//! Receives a snapshot. All of its files are complete, checked and synced in their own directory before anything is
//! installed.
//!
//! If a transfer is interrupted, its complete SST files stay in a directory beside the store, and the next transfer
//! from the same source reuses them. RocksDB never changes an SST file, so its name and source identify its content.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use quorate_format::go_size::format_size;
use quorate_machine::disk::Disk;
use quorate_machine::threads;
use quorate_proto::peer;
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_store::{self as store, Store};
use tokio::task::JoinSet;
use tonic::Status;

use super::file_writer::{FileWriter, SyncLimiter};
use crate::storage::checkpoint::{Snapshot, SnapshotDir, SnapshotMeta, blocking};
use crate::transport::wire;
use crate::types::{StoredMembership, Vote};

/// Name prefix of the staging directories of incoming snapshots.
const INCOMING_PREFIX: &str = "incoming-";
/// Directory with the SST files of an interrupted transfer, and the file in it that identifies their source store.
const RESUME_DIR: &str = "incoming-kept";
const SOURCE_FILE: &str = "source";
/// How long the SST files of an interrupted transfer are kept for resuming it.
const RESUME_TTL: Duration = Duration::from_secs(3600);
const SST_SUFFIX: &str = ".sst";
/// Suffix of incomplete files.
const PARTIAL_SUFFIX: &str = ".part";

/// Locked while [`RESUME_DIR`] changes, because the cleanup of one transfer can overlap with the start of the next.
static RESUME_LOCK: Mutex<()> = Mutex::new(());

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a snapshot must start with its header")]
    NoHead,
    #[error("the snapshot's file name {0:?} is invalid or a duplicate")]
    Name(String),
    #[error("a chunk of the snapshot is out of order or too long (file {file}, offset {offset})")]
    Order { file: u32, offset: u64 },
    #[error("a chunk of the snapshot file {name} at offset {offset} does not match its checksum")]
    Checksum { name: String, offset: u64 },
    #[error("the snapshot ended before all of its files were complete")]
    Incomplete,
    #[error("the disk lacks at least {} for the snapshot", format_size(*missing_bytes))]
    NoSpace { missing_bytes: u64 },
    #[error("the sender stopped")]
    Sender(#[source] Status),
    /// The files were already corrupt on the sender, since every chunk matched its checksum.
    #[error("the snapshot's files are corrupt on the sender")]
    Corrupt(#[source] store::Error),
    #[error("failed to read the received snapshot")]
    Store(#[source] store::Error),
    #[error("failed to write the received snapshot")]
    Io(#[from] io::Error),
    #[error("the snapshot's header can't be read")]
    Head(#[from] wire::Error),
}

/// An incoming snapshot whose header has been received.
pub struct Incoming<S> {
    chunks: S,
    head: peer::SnapshotHead,
    staging: StagingDir,
    /// Indexes of the files reused from an interrupted transfer, which the sender skips.
    reused_files: Vec<u32>,
    started: Instant,
}

/// Staging directory of an incoming snapshot. If dropped early, its complete SST files are kept for resuming.
struct StagingDir {
    disk: Arc<dyn Disk>,
    parent: PathBuf,
    path: PathBuf,
    is_released: bool,
}

pub struct ReceivedSnapshot {
    pub snapshot: Snapshot,
    /// Time for the fsyncs after the last write.
    pub sync_duration: Duration,
}

impl ReceivedSnapshot {
    /// Verifies every row before the snapshot reaches Raft, where a failed installation would be fatal.
    pub async fn check(&self, store: &Store) -> Result<(), Error> {
        self.snapshot.snapshot.prepare(store.clone()).await.map_err(|error| match error.is_data_loss() {
            true => Error::Corrupt(error),
            false => Error::Store(error),
        })
    }
}

/// Reads the snapshot header and looks for reusable files of an interrupted transfer. `dir` is the parent of the
/// staging directories, on the store's disk. A snapshot that doesn't fit is refused before it fills that disk.
pub async fn start<S>(mut chunks: S, disk: Arc<dyn Disk>, dir: &Path) -> Result<Incoming<S>, Error>
where
    S: Stream<Item = Result<peer::SnapshotChunk, Status>> + Unpin,
{
    let started = Instant::now();
    let head = match chunks.next().await.transpose().map_err(Error::Sender)? {
        Some(peer::SnapshotChunk { chunk: Some(Chunk::Head(head)) }) => head,
        _ => return Err(Error::NoHead),
    };
    check_names(&head.files)?;
    let dir = dir.to_owned();
    let prepared = blocking(move || {
        let mut staging = StagingDir::create_or_resume(disk.clone(), &dir, head.source)?;
        let reused = staging.retain_complete(&head.files)?;
        let needed = (0..).zip(&head.files).filter(|(number, _)| !reused.contains(number));
        let needed_bytes = needed.map(|(_, file)| file.size).fold(0, u64::saturating_add);
        if let missing_bytes @ 1.. = needed_bytes.saturating_sub(disk.free_bytes(&dir)?) {
            disk.remove_dir_all(&staging.release())?;
            return Ok(Err(Error::NoSpace { missing_bytes }));
        }
        Ok(Ok((head, staging, reused)))
    });
    let (head, staging, reused_files) = prepared.await??;
    Ok(Incoming { chunks, head, staging, reused_files, started })
}

impl<S> Incoming<S>
where
    S: Stream<Item = Result<peer::SnapshotChunk, Status>> + Unpin,
{
    pub fn reused_files(&self) -> &[u32] {
        &self.reused_files
    }

    /// Returns the index of the last log entry that the snapshot covers.
    pub fn index(&self) -> u64 {
        self.head.last_log_id.as_ref().map_or(0, |last| last.index)
    }

    /// Returns the vote of the leader that sends the snapshot.
    pub fn vote(&self) -> Result<Vote, wire::Error> {
        wire::vote_from_wire(self.head.vote)
    }

    /// Receives the remaining files.
    pub async fn finish(mut self) -> Result<ReceivedSnapshot, Error> {
        let index = self.index();
        let membership = wire::membership_from_wire(&self.head.membership)?;
        let meta = SnapshotMeta {
            last_log_id: wire::log_id_from_wire(self.head.last_log_id.take())?,
            last_membership: StoredMembership::new(
                wire::log_id_from_wire(self.head.membership_log_id.take())?,
                membership,
            ),
        };
        let mut syncs = JoinSet::new();
        let written = self.write_all(&mut syncs).await;
        let written_at = Instant::now();
        // Finish the fsyncs even if the transfer failed, so that a retry can reuse the complete files.
        while let Some(synced) = syncs.join_next().await {
            synced.map_err(io::Error::other)??;
        }
        if let Err(error) = written {
            self.staging.abandon().await.map_err(io::Error::other)?;
            return Err(error);
        }
        let (disk, path) = (self.staging.disk.clone(), self.staging.release());
        let snapshot_dir = SnapshotDir::owned(disk.clone(), path.clone(), 0);
        let complete = path.clone();
        blocking(move || disk.remove_file(&complete.join(SOURCE_FILE)).and_then(|()| disk.sync_dir(&complete))).await?;
        let bytes: u64 = self.head.files.iter().map(|file| file.size).sum();
        tracing::info!(
            incoming_snapshot_index = index,
            incoming_snapshot_size_bytes = bytes,
            incoming_snapshot_size = format_size(bytes),
            download_took = ?self.started.elapsed(),
            files = self.head.files.len(),
            kept = self.reused_files.len(),
            path = %path.display(),
            note = "received a raft snapshot",
            "received and saved database snapshot"
        );
        Ok(ReceivedSnapshot {
            snapshot: Snapshot { meta, snapshot: snapshot_dir },
            sync_duration: written_at.elapsed(),
        })
    }

    /// The last fsync of each file runs in `syncs`, because fsync is slow even for small files.
    async fn write_all(&mut self, syncs: &mut JoinSet<io::Result<()>>) -> Result<(), Error> {
        let mut limiter = SyncLimiter::new();
        for (number, file) in (0..).zip(&self.head.files) {
            if !self.reused_files.contains(&number) {
                let written = write(&mut self.chunks, number, file, &self.staging, &mut limiter).await?;
                syncs.spawn(written.persist(self.staging.path.join(&file.name)));
            }
            // A large transfer would otherwise continue for minutes after a failed fsync.
            while let Some(synced) = syncs.try_join_next() {
                synced.map_err(io::Error::other)??;
            }
        }
        Ok(())
    }
}

async fn write(
    chunks: &mut (impl Stream<Item = Result<peer::SnapshotChunk, Status>> + Unpin),
    number: u32,
    file: &peer::SnapshotFile,
    staging: &StagingDir,
    limiter: &mut SyncLimiter,
) -> Result<FileWriter, Error> {
    let part = staging.path.join(format!("{}{PARTIAL_SUFFIX}", file.name));
    let mut target = FileWriter::create(staging.disk.clone(), part).await?;
    while target.offset < file.size {
        let offset = target.offset;
        let chunk = match chunks.next().await.transpose().map_err(Error::Sender)? {
            Some(peer::SnapshotChunk { chunk: Some(Chunk::Data(chunk)) }) => chunk,
            Some(_) => return Err(Error::Order { file: number, offset }),
            None => return Err(Error::Incomplete),
        };
        let length = chunk.data.len() as u64;
        if chunk.file != number || chunk.offset != offset || length == 0 || length > file.size - offset {
            return Err(Error::Order { file: chunk.file, offset: chunk.offset });
        }
        if crc32c::crc32c(&chunk.data) != chunk.crc32c {
            return Err(Error::Checksum { name: file.name.clone(), offset });
        }
        target.write(chunk.data, limiter).await?;
    }
    target.flush().await?;
    Ok(target)
}

impl StagingDir {
    /// Creates a staging directory, or resumes the one of an interrupted transfer from the same source.
    fn create_or_resume(disk: Arc<dyn Disk>, dir: &Path, source: u64) -> io::Result<Self> {
        // Startup clears all old staging directories, so a per-process counter gives unique names.
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let staging_dir = dir.join(format!("{INCOMING_PREFIX}{number}"));
        let (resume_dir, source) = (dir.join(RESUME_DIR), source.to_string());
        let _guard = RESUME_LOCK.lock();
        match disk.read(&resume_dir.join(SOURCE_FILE)) {
            Ok(known) if known == source.as_bytes() => disk.rename(&resume_dir, &staging_dir)?,
            _ => {
                disk.remove_dir_all(&resume_dir)?;
                disk.create_dir(&staging_dir)?;
                disk.write(&staging_dir.join(SOURCE_FILE), source.as_bytes())?;
            }
        }
        Ok(Self { disk, parent: dir.to_owned(), path: staging_dir, is_released: false })
    }

    /// Returns the indexes of the SST files in `files` that are already complete. Deletes all other snapshot files.
    fn retain_complete(&self, files: &[peer::SnapshotFile]) -> io::Result<Vec<u32>> {
        let mut reused = Vec::new();
        for name in self.disk.list(&self.path)? {
            let path = self.path.join(&name);
            let bytes = self.disk.open(&path)?.size()?;
            let listed = |file: &&peer::SnapshotFile| name == file.name && file.size == bytes && is_sst(&file.name);
            match (0..).zip(files).find(|(_, file)| listed(file)) {
                Some((number, _)) => reused.push(number),
                None if name == SOURCE_FILE => {}
                None => self.disk.remove_file(&path)?,
            }
        }
        Ok(reused)
    }

    /// Leaves the directory to the caller.
    fn release(&mut self) -> PathBuf {
        self.is_released = true;
        self.path.clone()
    }

    fn abandon(&mut self) -> threads::Task<()> {
        let (disk, parent, path) = (self.disk.clone(), self.parent.clone(), self.release());
        threads::spawn_blocking(move || {
            if let Err(error) = keep_for_resume(&*disk, &parent, &path) {
                tracing::warn!(
                    path = %path.display(),
                    %error,
                    "failed to keep the complete files of an interrupted snapshot"
                );
            }
        })
    }
}

impl Drop for StagingDir {
    fn drop(&mut self) {
        // Without a runtime, the next start cleans up.
        if !self.is_released && tokio::runtime::Handle::try_current().is_ok() {
            drop(self.abandon());
        }
    }
}

fn check_names(files: &[peer::SnapshotFile]) -> Result<(), Error> {
    let is_plain = |name: &str| {
        !(matches!(name, "" | "." | ".." | SOURCE_FILE)
            || name.contains(['/', '\\', '\0'])
            || name.ends_with(PARTIAL_SUFFIX))
    };
    let mut names = BTreeSet::new();
    match files.iter().find(|file| !is_plain(&file.name) || !names.insert(&file.name)) {
        Some(file) => Err(Error::Name(file.name.clone())),
        None => Ok(()),
    }
}

fn is_sst(name: &str) -> bool {
    name.ends_with(SST_SUFFIX)
}

/// Keeps a staging directory for resuming if it has complete SST files, and deletes it otherwise.
fn keep_for_resume(disk: &dyn Disk, dir: &Path, staging_dir: &Path) -> io::Result<()> {
    let names = disk.list(staging_dir)?;
    if !names.iter().any(|name| is_sst(name)) || !names.iter().any(|name| name == SOURCE_FILE) {
        return disk.remove_dir_all(staging_dir);
    }
    let resume_dir = dir.join(RESUME_DIR);
    let _guard = RESUME_LOCK.lock();
    disk.remove_dir_all(&resume_dir)?;
    disk.rename(staging_dir, &resume_dir)
}

/// Returns whether `name` is the staging directory of an incoming snapshot.
pub fn is_incoming(name: &str) -> bool {
    name.starts_with(INCOMING_PREFIX) && name != RESUME_DIR
}

/// Cleans up staging directories at startup, keeping recent SST files for resuming.
pub fn clean_up(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let resume_dir = dir.join(RESUME_DIR);
    for name in disk.list(dir)? {
        if is_incoming(&name) {
            keep_for_resume(disk, dir, &dir.join(name))?;
        } else if name == RESUME_DIR && disk.age(&resume_dir)? > RESUME_TTL {
            disk.remove_dir_all(&resume_dir)?;
        }
    }
    // The SST files may have filled the disk, and the store needs free space to open.
    if disk.has_free_space(dir, 0) { Ok(()) } else { disk.remove_dir_all(&resume_dir) }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_machine::disk::{MemoryDisk, RealDisk};
    use quorate_telemetry::capture::Capture;

    use super::*;

    const CONTENT: &[u8] = b"a table's rows";

    fn head(source: u64) -> peer::SnapshotChunk {
        let file = |name: &str| peer::SnapshotFile { name: name.to_owned(), size: CONTENT.len() as u64 };
        let membership = crate::membership::convert::entry(vec![(1, vec!["http://localhost:2380".to_owned()], false)]);
        let vote = peer::Vote { term: 2, node_id: Some(1), committed: true };
        let files = vec![file("000001.sst"), file("000002.sst"), file("CURRENT")];
        let membership = membership.unwrap();
        let head = peer::SnapshotHead { vote: Some(vote), membership, files, source, ..Default::default() };
        peer::SnapshotChunk { chunk: Some(Chunk::Head(head)) }
    }

    fn data(file: u32) -> peer::SnapshotChunk {
        let data = peer::SnapshotData { file, offset: 0, data: CONTENT.into(), crc32c: crc32c::crc32c(CONTENT) };
        peer::SnapshotChunk { chunk: Some(Chunk::Data(data)) }
    }

    async fn transfer(dir: &Path, chunks: Vec<peer::SnapshotChunk>) -> (Vec<u32>, Result<ReceivedSnapshot, Error>) {
        transfer_to(Arc::new(RealDisk::default()), dir, chunks).await
    }

    async fn transfer_to(
        disk: Arc<dyn Disk>,
        dir: &Path,
        chunks: Vec<peer::SnapshotChunk>,
    ) -> (Vec<u32>, Result<ReceivedSnapshot, Error>) {
        let incoming = start(futures::stream::iter(chunks.into_iter().map(Ok)), disk, dir).await.unwrap();
        (incoming.reused_files().to_vec(), incoming.finish().await)
    }

    fn names(dir: &Path) -> Vec<String> {
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[tokio::test]
    async fn interrupted_snapshot_transfer_resumes_with_missing_files() {
        let dir = tempfile::tempdir().unwrap();
        let (reused, interrupted) = transfer(dir.path(), vec![head(7), data(0)]).await;
        assert!(reused.is_empty() && matches!(interrupted, Err(Error::Incomplete)));
        assert_eq!(names(dir.path()), [RESUME_DIR]);
        // Only complete SST files are reused.
        clean_up(&RealDisk::default(), dir.path()).unwrap();
        let capture = Capture::start();
        let (reused, whole) = transfer(dir.path(), vec![head(7), data(1), data(2)]).await;
        assert_eq!(reused, [0]);
        let line = r#"{"level":"info","msg":"received and saved database snapshot","incoming-snapshot-index":0,"#;
        assert!(capture.lines().iter().any(|logged| logged.starts_with(line)));
        let staging_dir = whole.unwrap().snapshot.snapshot;
        let mut files = names(&staging_dir.location().unwrap().1);
        files.sort();
        assert_eq!(files, ["000001.sst", "000002.sst", "CURRENT"]);
        drop(staging_dir);
        while !names(dir.path()).is_empty() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn sst_files_from_different_source_are_not_reused() {
        let dir = tempfile::tempdir().unwrap();
        let (_, interrupted) = transfer(dir.path(), vec![head(7), data(0)]).await;
        assert!(interrupted.is_err());
        let (reused, whole) = transfer(dir.path(), vec![head(8), data(0), data(1), data(2)]).await;
        assert!(reused.is_empty() && whole.is_ok());
    }

    #[tokio::test]
    async fn corrupt_chunk_fails_transfer_and_discards_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut altered = data(0);
        if let Some(Chunk::Data(data)) = &mut altered.chunk {
            data.data = b"a table's r0ws".as_slice().into();
        }
        let (_, refused) = transfer(dir.path(), vec![head(7), altered]).await;
        assert!(matches!(refused, Err(Error::Checksum { offset: 0, .. })));
        assert!(names(dir.path()).is_empty());
    }

    #[tokio::test]
    async fn snapshot_transfer_resumes_after_receiver_crash() {
        let dir = tempfile::tempdir().unwrap();
        let left = dir.path().join("incoming-1-2");
        fs::create_dir(&left).unwrap();
        fs::write(left.join(SOURCE_FILE), "7").unwrap();
        fs::write(left.join("000001.sst"), CONTENT).unwrap();
        fs::write(left.join("000002.sst.part"), CONTENT).unwrap();
        fs::create_dir(dir.path().join("incoming-1-3")).unwrap();
        clean_up(&RealDisk::default(), dir.path()).unwrap();
        assert_eq!(names(dir.path()), [RESUME_DIR]);
        let (reused, whole) = transfer(dir.path(), vec![head(7), data(1), data(2)]).await;
        assert!(reused == [0] && whole.is_ok());
    }

    #[tokio::test]
    async fn startup_deletes_partial_snapshot_when_disk_is_full() {
        let (disk, dir) = (MemoryDisk::default(), Path::new("/member"));
        disk.create_dir(dir).unwrap();
        let (_, interrupted) = transfer_to(Arc::new(disk.clone()), dir, vec![head(7), data(0)]).await;
        assert!(interrupted.is_err());
        clean_up(&disk, dir).unwrap();
        assert_eq!(disk.list(dir).unwrap(), [RESUME_DIR]);
        disk.set_full(true);
        clean_up(&disk, dir).unwrap();
        assert!(disk.list(dir).unwrap().is_empty());
    }

    #[tokio::test]
    async fn snapshot_that_does_not_fit_is_refused_and_frees_its_earlier_files() {
        let dir = tempfile::tempdir().unwrap();
        assert!(transfer(dir.path(), vec![head(7), data(0)]).await.1.is_err());
        let mut huge = head(7);
        if let Some(Chunk::Head(head)) = &mut huge.chunk {
            head.files[1].size = u64::MAX;
        }
        let refused = start(futures::stream::iter([Ok(huge)]), Arc::new(RealDisk::default()), dir.path()).await;
        assert!(matches!(refused, Err(Error::NoSpace { .. })));
        assert!(names(dir.path()).is_empty());
    }

    #[tokio::test]
    async fn unsafe_or_duplicate_snapshot_file_names_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["../store", "..", "", "a/b", SOURCE_FILE, "CURRENT", "000001.sst.part"] {
            let mut bad = head(7);
            if let Some(Chunk::Head(head)) = &mut bad.chunk {
                head.files[0].name = name.to_owned();
            }
            let disk = Arc::new(RealDisk::default());
            let refused = start(futures::stream::iter([Ok(bad)]), disk, dir.path()).await;
            assert!(matches!(refused, Err(Error::Name(_))), "{name:?}");
        }
        assert!(names(dir.path()).is_empty());
    }
}
