//! Receives a snapshot. All of its files are complete, checked and synced in their own directory before anything is installed.
//!
//! If a transfer is interrupted, its complete SST files stay in a directory beside the store, and the next transfer from the same source
//! reuses them. RocksDB never changes an SST file, so its name and source identify its content.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use quorate_format::go_size::format_size;
use quorate_machine::disk::{Disk, File};
use quorate_machine::threads;
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_proto::peer::{self};
use quorate_store::{self as store, Store};
use tokio::task::{JoinHandle, JoinSet};
use tonic::Status;

use super::checkpoint::{Folder, Snapshot, SnapshotMeta, blocking};
use crate::transport::wire;
use crate::types::{StoredMembership, Vote};

/// Name prefix of the staging directories of incoming snapshots.
const INCOMING: &str = "incoming-";
/// Directory with the SST files of an interrupted transfer, and the file in it that identifies their source store.
const KEPT: &str = "incoming-kept";
const SOURCE: &str = "source";
/// How long the SST files of an interrupted transfer are kept for resuming it.
const KEPT_TIME: Duration = Duration::from_secs(3600);
const TABLE: &str = ".sst";
/// Suffix of incomplete files.
const PART: &str = ".part";

/// Bytes written between two fsyncs. A larger fsync would stall WAL fsyncs on the same disk.
const SYNC_BYTES: u64 = 4 << 20;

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
    #[error("the sender stopped")]
    Sender(#[source] Status),
    /// The files were already corrupt on the sender, since every chunk matched its checksum.
    #[error("the snapshot's files are corrupt on the sender")]
    Damaged(#[source] store::Error),
    #[error("failed to read the received snapshot")]
    Store(#[source] store::Error),
    #[error("failed to write the received snapshot")]
    Io(#[from] io::Error),
    #[error("the snapshot's header can't be read")]
    Head(#[from] wire::Error),
}

/// An incoming snapshot whose header has been received.
pub struct Incoming<S> {
    pieces: S,
    head: peer::SnapshotHead,
    place: Place,
    /// Indexes of the files reused from an interrupted transfer, which the sender skips.
    kept: Vec<u32>,
    begun: Instant,
}

/// Staging directory of an incoming snapshot. If dropped early, its complete SST files are kept for resuming.
struct Place {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    folder: PathBuf,
    is_complete: bool,
}

pub struct Received {
    pub vote: Vote,
    pub snapshot: Snapshot,
}

impl Received {
    /// Verifies every row before the snapshot reaches Raft, where a failed installation would be fatal.
    pub async fn check(&self, store: &Store) -> Result<(), Error> {
        self.snapshot.snapshot.prepare(store.clone()).await.map_err(|error| match error.is_loss() {
            true => Error::Damaged(error),
            false => Error::Store(error),
        })
    }
}

/// Reads the snapshot header and looks for reusable files of an interrupted transfer. `dir` is the parent of the
/// staging directories, on the store's disk.
pub async fn begin<S>(mut pieces: S, disk: Arc<dyn Disk>, dir: &Path) -> Result<Incoming<S>, Error>
where
    S: Stream<Item = Result<peer::SnapshotChunk, Status>> + Unpin,
{
    let begun = Instant::now();
    let head = match pieces.next().await.transpose().map_err(Error::Sender)? {
        Some(peer::SnapshotChunk { chunk: Some(Chunk::Head(head)) }) => head,
        _ => return Err(Error::NoHead),
    };
    check_names(&head.files)?;
    let dir = dir.to_owned();
    let (head, place, kept) = blocking(move || {
        let place = Place::claim(disk, &dir, head.source)?;
        let kept = place.retain_complete(&head.files)?;
        Ok((head, place, kept))
    })
    .await?;
    Ok(Incoming { pieces, head, place, kept, begun })
}

impl<S> Incoming<S>
where
    S: Stream<Item = Result<peer::SnapshotChunk, Status>> + Unpin,
{
    pub fn kept(&self) -> &[u32] {
        &self.kept
    }

    /// Returns the index of the last log entry that the snapshot covers.
    pub fn index(&self) -> u64 {
        self.head.last_log_id.as_ref().map_or(0, |last| last.index)
    }

    pub fn sender_hears_of_installing(&self) -> bool {
        self.head.hears_of_installing
    }

    /// Receives the remaining files.
    pub async fn finish(mut self) -> Result<Received, Error> {
        let index = self.index();
        let membership = wire::membership_from_wire(&self.head.membership)?;
        let meta = SnapshotMeta {
            last_log_id: wire::log_id_from_wire(self.head.last_log_id.take())?,
            last_membership: StoredMembership::new(
                wire::log_id_from_wire(self.head.membership_log_id.take())?,
                membership,
            ),
        };
        let vote = wire::vote_from_wire(self.head.vote.take())?;
        let mut ends = Ends::default();
        let written = self.write_all(&mut ends).await;
        // Runs after an interruption too, to keep the complete files.
        ends.all().await?;
        written?;
        let (disk, path) = (self.place.disk.clone(), self.place.complete()?);
        let folder = Folder::owned(disk.clone(), path.clone(), 0);
        let complete = path.clone();
        blocking(move || disk.sync_dir(&complete)).await?;
        let bytes: u64 = self.head.files.iter().map(|file| file.size).sum();
        tracing::info!(
            incoming_snapshot_index = index,
            incoming_snapshot_size_bytes = bytes,
            incoming_snapshot_size = format_size(bytes),
            download_took = ?self.begun.elapsed(),
            files = self.head.files.len(),
            kept = self.kept.len(),
            path = %path.display(),
            note = "received a raft snapshot",
            "received and saved database snapshot"
        );
        Ok(Received { vote, snapshot: Snapshot { meta, snapshot: folder } })
    }

    async fn write_all(&mut self, ends: &mut Ends) -> Result<(), Error> {
        for (number, file) in (0..).zip(&self.head.files) {
            if !self.kept.contains(&number) {
                ends.make_room().await?;
                write(&mut self.pieces, number, file, &self.place, ends).await?;
            }
        }
        Ok(())
    }
}

async fn write(
    pieces: &mut (impl Stream<Item = Result<peer::SnapshotChunk, Status>> + Unpin),
    number: u32,
    file: &peer::SnapshotFile,
    place: &Place,
    ends: &mut Ends,
) -> Result<(), Error> {
    let part = place.folder.join(format!("{}{PART}", file.name));
    let mut target = Target::create(place.disk.clone(), part.clone()).await?;
    while target.offset < file.size {
        let offset = target.offset;
        let piece = match pieces.next().await.transpose().map_err(Error::Sender)? {
            Some(peer::SnapshotChunk { chunk: Some(Chunk::Data(piece)) }) => piece,
            Some(_) => return Err(Error::Order { file: number, offset }),
            None => return Err(Error::Incomplete),
        };
        let length = piece.data.len() as u64;
        if piece.file != number || piece.offset != offset || length == 0 || length > file.size - offset {
            return Err(Error::Order { file: piece.file, offset: piece.offset });
        }
        if crc32c::crc32c(&piece.data) != piece.crc32c {
            return Err(Error::Checksum { name: file.name.clone(), offset });
        }
        target.write(piece.data).await?;
    }
    settle(&mut target.writing).await?;
    let (disk, whole) = (place.disk.clone(), place.folder.join(&file.name));
    ends.add(target.offset - target.synced, async move {
        settle(&mut target.syncing).await?;
        blocking(move || {
            target.file.sync_all()?;
            disk.rename(&part, &whole)
        })
        .await
    });
    Ok(())
}

/// Pipelined file writer: writes and fsyncs run on blocking threads while the next chunks arrive.
struct Target {
    file: Arc<dyn File>,
    /// End offset of the writes issued so far.
    offset: u64,
    /// End offset covered by the last fsync issued.
    synced: u64,
    writing: Task,
    syncing: Task,
}

/// A background write or fsync, if one is in flight.
type Task = Option<JoinHandle<io::Result<()>>>;

async fn settle(task: &mut Task) -> io::Result<()> {
    match task.take() {
        Some(task) => task.await.map_err(io::Error::other)?,
        None => Ok(()),
    }
}

impl Target {
    async fn create(disk: Arc<dyn Disk>, path: PathBuf) -> io::Result<Self> {
        let file = blocking(move || disk.create(&path)).await?;
        Ok(Self { file, offset: 0, synced: 0, writing: None, syncing: None })
    }

    async fn write(&mut self, piece: Bytes) -> io::Result<()> {
        settle(&mut self.writing).await?;
        let (file, offset) = (self.file.clone(), self.offset);
        self.offset += piece.len() as u64;
        self.writing = Some(threads::spawn_blocking(move || file.write_all_at(&piece, offset)));
        if self.offset - self.synced >= SYNC_BYTES {
            // Wait for the previous fsync, to bound the amount of unsynced data.
            settle(&mut self.syncing).await?;
            settle(&mut self.writing).await?;
            let file = self.file.clone();
            self.syncing = Some(threads::spawn_blocking(move || file.sync_data()));
            self.synced = self.offset;
        }
        Ok(())
    }
}

/// The final fsync and rename of each written file. They run concurrently, because fsync is slow even for small files.
#[derive(Default)]
struct Ends {
    tasks: JoinSet<io::Result<()>>,
    bytes: u64,
}

impl Ends {
    fn add(&mut self, bytes: u64, end: impl Future<Output = io::Result<()>> + Send + 'static) {
        self.bytes += bytes;
        self.tasks.spawn(end);
    }

    /// Applies backpressure: waits for the fsyncs if more than `SYNC_BYTES` are unsynced.
    async fn make_room(&mut self) -> io::Result<()> {
        if self.bytes > SYNC_BYTES { self.all().await } else { Ok(()) }
    }

    async fn all(&mut self) -> io::Result<()> {
        while let Some(end) = self.tasks.join_next().await {
            end.map_err(io::Error::other)??;
        }
        self.bytes = 0;
        Ok(())
    }
}

impl Place {
    /// Creates a staging directory, or resumes the one of an interrupted transfer from the same source.
    fn claim(disk: Arc<dyn Disk>, dir: &Path, source: u64) -> io::Result<Self> {
        // Startup clears all old staging directories, so a per-process counter gives unique names.
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let folder = dir.join(format!("{INCOMING}{number}"));
        let (kept, source) = (dir.join(KEPT), source.to_string());
        match disk.read(&kept.join(SOURCE)) {
            Ok(known) if known == source.as_bytes() => disk.rename(&kept, &folder)?,
            _ => {
                disk.remove_dir_all(&kept)?;
                disk.create_dir(&folder)?;
                disk.write(&folder.join(SOURCE), source.as_bytes())?;
            }
        }
        Ok(Self { disk, dir: dir.to_owned(), folder, is_complete: false })
    }

    /// Returns the indexes of the SST files in `files` that are already complete. Deletes all other snapshot files.
    fn retain_complete(&self, files: &[peer::SnapshotFile]) -> io::Result<Vec<u32>> {
        let mut kept = Vec::new();
        for name in self.disk.list(&self.folder)? {
            let path = self.folder.join(&name);
            let bytes = self.disk.open(&path)?.size()?;
            let listed = |file: &&peer::SnapshotFile| name == file.name && file.size == bytes && is_table(&file.name);
            match (0..).zip(files).find(|(_, file)| listed(file)) {
                Some((number, _)) => kept.push(number),
                None if name == SOURCE => {}
                None => self.disk.remove_file(&path)?,
            }
        }
        Ok(kept)
    }

    fn complete(&mut self) -> io::Result<PathBuf> {
        self.disk.remove_file(&self.folder.join(SOURCE))?;
        self.is_complete = true;
        Ok(self.folder.clone())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if !self.is_complete
            && let Err(error) = put_aside(&*self.disk, &self.dir, &self.folder)
        {
            tracing::warn!(
                path = %self.folder.display(),
                %error,
                "failed to keep the complete files of an interrupted snapshot"
            );
        }
    }
}

fn check_names(files: &[peer::SnapshotFile]) -> Result<(), Error> {
    let is_plain = |name: &str| {
        !(matches!(name, "" | "." | ".." | SOURCE) || name.contains(['/', '\\', '\0']) || name.ends_with(PART))
    };
    let mut names = BTreeSet::new();
    match files.iter().find(|file| !is_plain(&file.name) || !names.insert(&file.name)) {
        Some(file) => Err(Error::Name(file.name.clone())),
        None => Ok(()),
    }
}

fn is_table(name: &str) -> bool {
    name.ends_with(TABLE)
}

/// Keeps a staging directory for resuming if it has complete SST files, and deletes it otherwise.
fn put_aside(disk: &dyn Disk, dir: &Path, folder: &Path) -> io::Result<()> {
    let names = disk.list(folder)?;
    if !names.iter().any(|name| is_table(name)) || !names.iter().any(|name| name == SOURCE) {
        return disk.remove_dir_all(folder);
    }
    let kept = dir.join(KEPT);
    disk.remove_dir_all(&kept)?;
    disk.rename(folder, &kept)
}

/// Returns whether `name` is the staging directory of an incoming snapshot.
pub fn is_incoming(name: &str) -> bool {
    name.starts_with(INCOMING) && name != KEPT
}

/// Cleans up staging directories at startup, keeping recent SST files for resuming.
pub fn tidy(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let kept = dir.join(KEPT);
    for name in disk.list(dir)? {
        if is_incoming(&name) {
            put_aside(disk, dir, &dir.join(name))?;
        } else if name == KEPT && disk.age(&kept)? > KEPT_TIME {
            disk.remove_dir_all(&kept)?;
        }
    }
    // The SST files may have filled the disk, and the store needs free space to open.
    if disk.has_room(dir, 0) { Ok(()) } else { disk.remove_dir_all(&kept) }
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

    async fn transfer(dir: &Path, chunks: Vec<peer::SnapshotChunk>) -> (Vec<u32>, Result<Received, Error>) {
        transfer_to(Arc::new(RealDisk::default()), dir, chunks).await
    }

    async fn transfer_to(
        disk: Arc<dyn Disk>,
        dir: &Path,
        chunks: Vec<peer::SnapshotChunk>,
    ) -> (Vec<u32>, Result<Received, Error>) {
        let incoming = begin(futures::stream::iter(chunks.into_iter().map(Ok)), disk, dir).await.unwrap();
        (incoming.kept().to_vec(), incoming.finish().await)
    }

    fn names(dir: &Path) -> Vec<String> {
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[tokio::test]
    async fn interrupted_snapshot_transfer_resumes_with_missing_files() {
        let dir = tempfile::tempdir().unwrap();
        let (kept, cut) = transfer(dir.path(), vec![head(7), data(0)]).await;
        assert!(kept.is_empty() && matches!(cut, Err(Error::Incomplete)));
        assert_eq!(names(dir.path()), [KEPT]);
        // Only complete SST files are reused.
        tidy(&RealDisk::default(), dir.path()).unwrap();
        let capture = Capture::begin();
        let (kept, whole) = transfer(dir.path(), vec![head(7), data(1), data(2)]).await;
        assert_eq!(kept, [0]);
        let line = r#"{"level":"info","msg":"received and saved database snapshot","incoming-snapshot-index":0,"#;
        assert!(capture.lines().iter().any(|logged| logged.starts_with(line)));
        let folder = whole.unwrap().snapshot.snapshot;
        let mut files = names(&folder.place().unwrap().1);
        files.sort();
        assert_eq!(files, ["000001.sst", "000002.sst", "CURRENT"]);
        drop(folder);
        while !names(dir.path()).is_empty() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn sst_files_from_different_source_are_not_reused() {
        let dir = tempfile::tempdir().unwrap();
        let (_, cut) = transfer(dir.path(), vec![head(7), data(0)]).await;
        assert!(cut.is_err());
        let (kept, whole) = transfer(dir.path(), vec![head(8), data(0), data(1), data(2)]).await;
        assert!(kept.is_empty() && whole.is_ok());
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
        fs::write(left.join(SOURCE), "7").unwrap();
        fs::write(left.join("000001.sst"), CONTENT).unwrap();
        fs::write(left.join("000002.sst.part"), CONTENT).unwrap();
        fs::create_dir(dir.path().join("incoming-1-3")).unwrap();
        tidy(&RealDisk::default(), dir.path()).unwrap();
        assert_eq!(names(dir.path()), [KEPT]);
        let (kept, whole) = transfer(dir.path(), vec![head(7), data(1), data(2)]).await;
        assert!(kept == [0] && whole.is_ok());
    }

    #[tokio::test]
    async fn startup_deletes_partial_snapshot_when_disk_is_full() {
        let (disk, dir) = (MemoryDisk::default(), Path::new("/member"));
        disk.create_dir(dir).unwrap();
        let (_, cut) = transfer_to(Arc::new(disk.clone()), dir, vec![head(7), data(0)]).await;
        assert!(cut.is_err());
        tidy(&disk, dir).unwrap();
        assert_eq!(disk.list(dir).unwrap(), [KEPT]);
        disk.set_full(true);
        tidy(&disk, dir).unwrap();
        assert!(disk.list(dir).unwrap().is_empty());
    }

    #[tokio::test]
    async fn unsafe_or_duplicate_snapshot_file_names_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["../store", "..", "", "a/b", SOURCE, "CURRENT", "000001.sst.part"] {
            let mut bad = head(7);
            if let Some(Chunk::Head(head)) = &mut bad.chunk {
                head.files[0].name = name.to_owned();
            }
            let disk = Arc::new(RealDisk::default());
            let refused = begin(futures::stream::iter([Ok(bad)]), disk, dir.path()).await;
            assert!(matches!(refused, Err(Error::Name(_))), "{name:?}");
        }
        assert!(names(dir.path()).is_empty());
    }
}
