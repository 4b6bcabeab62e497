//! Sends a snapshot: a header, then the files in checksummed chunks. Skips files that the receiver has from an earlier
//! attempt.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::errors::{NetworkError, StreamingError, Unreachable};
use openraft::raft::SnapshotResponse;
use quorate_format::go_size::format_size;
use quorate_machine::disk::{Disk, File};
use quorate_machine::pacing::Pacer;
use quorate_machine::threads;
use quorate_proto::peer;
use quorate_proto::peer::peer_client::PeerClient;
use quorate_proto::peer::snapshot_answer::Answer;
use quorate_proto::peer::snapshot_chunk::Chunk;
use tokio::sync::{mpsc, watch};
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use super::{Transport, wire};
use crate::membership::convert;
use crate::storage::checkpoint::{Snapshot, blocking};
use crate::types::{TypeConfig, Vote};

type C = TypeConfig;

/// Maximum file data per message.
const CHUNK_BYTES: usize = 512 << 10;
/// Maximum number of chunks read from disk but not yet sent.
const READ_AHEAD_CHUNKS: usize = 4;

pub async fn send(
    transport: &Transport,
    mut client: PeerClient<Channel>,
    target: u64,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<SnapshotResponse<C>, StreamingError<C>> {
    let files = Files::list(&snapshot).await.map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
    // The follower will need the log entries after this snapshot, so this guard delays purges during the transfer and
    // for a while after it, unless they are overdue. A failed transfer ends the delay, because the member may be
    // offline. The retry sends a newer snapshot anyway.
    let sending = transport.sending_snapshot();
    let (started, bytes) = (Instant::now(), files.list.iter().map(|file| file.size).sum::<u64>());
    let (from, to, size) = (format!("{:x}", transport.own_id()), format!("{target:x}"), format_size(bytes));
    tracing::info!(from, to, bytes, size, "sending merged snapshot");
    let stall = transport.timing().snapshot_stall;
    let (chunks, stream) = mpsc::channel(READ_AHEAD_CHUNKS);
    let full = |_| StreamingError::Network(NetworkError::from_string("a new queue is full"));
    chunks.try_send(files.head(&snapshot, Some(&vote))).map_err(full)?;
    let request = transport.request(target, tokio_stream::wrappers::ReceiverStream::new(stream));
    let opening = async {
        let mut responses = client.install_snapshot(request).await?.into_inner();
        let reused = responses.message().await?;
        Ok((reused, responses))
    };
    let opened = tokio::time::timeout(stall, opening).await.map_err(|_| stalled(stall))?;
    let (reused, mut responses) = opened.map_err(streaming_error)?;
    let Some(peer::SnapshotAnswer { answer: Some(Answer::Kept(reused)) }) = reused else {
        return Err(unexpected_response());
    };
    let (progress, progressed) = watch::channel(());
    let reader = threads::feed(files.read_except(reused, progress), chunks);
    let refused = |status: Status| {
        if status.code() == Code::DataLoss {
            transport.integrity().record_rejected_snapshot(target, &status);
        }
        streaming_error(status)
    };
    let response = final_response(&mut responses, progressed, stall, refused).await;
    // The directory must outlive the reader. Dropping the response stream cancels the RPC, which stops the reader.
    drop(responses);
    let read = reader.await;
    drop(snapshot);
    match read {
        // The reader also returns `Ok` if the RPC failed early. That error is in `response`.
        Ok(Ok(())) => {}
        Ok(Err(error)) => return Err(StreamingError::Network(NetworkError::new(&error))),
        Err(error) => return Err(StreamingError::Network(NetworkError::new(&error))),
    }
    let vote =
        wire::vote_from_wire(response?.vote).map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
    sending.succeeded();
    tracing::info!(from, to, bytes, size, took = ?started.elapsed(), "sent merged snapshot");
    Ok(SnapshotResponse::new(vote))
}

/// Returns the chunks of a snapshot that a member fetches. `requests` has its response to the header.
pub async fn serve(
    transport: &Transport,
    snapshot: Snapshot,
    mut requests: Streaming<peer::FetchRequest>,
) -> io::Result<mpsc::Receiver<peer::SnapshotChunk>> {
    let files = Files::list(&snapshot).await?;
    let (chunks, stream) = mpsc::channel(READ_AHEAD_CHUNKS);
    chunks.send(files.head(&snapshot, None)).await.map_err(io::Error::other)?;
    let sending = transport.sending_snapshot();
    tokio::spawn(async move {
        let Ok(Some(peer::FetchRequest { kept: Some(kept), .. })) = requests.message().await else { return };
        let read = threads::feed(files.read_except(kept, watch::Sender::default()), chunks.clone()).await;
        drop(snapshot);
        match read.map_err(io::Error::other).flatten() {
            // The WAL keeps the entries after the snapshot until the member has installed it.
            Ok(()) if matches!(requests.message().await, Ok(None)) => sending.succeeded(),
            Ok(()) => {}
            Err(error) => tracing::warn!(%error, "failed to read a snapshot that another member fetches"),
        }
    });
    Ok(stream)
}

/// Waits for the receiver's final response. Times out only if no chunk is sent and no keepalive arrives for `stall`.
async fn final_response(
    responses: &mut Streaming<peer::SnapshotAnswer>,
    mut progressed: watch::Receiver<()>,
    stall: Duration,
    refused: impl Fn(Status) -> StreamingError<C>,
) -> Result<peer::SnapshotResponse, StreamingError<C>> {
    let mut is_sending = true;
    loop {
        let activity = async {
            tokio::select! {
                // Cancel safe: a message is either returned whole or left in the stream.
                message = responses.message() => Some(message),
                moved = progressed.changed(), if is_sending => {
                    is_sending = moved.is_ok();
                    None
                }
            }
        };
        let Some(message) = tokio::time::timeout(stall, activity).await.map_err(|_| stalled(stall))? else {
            continue;
        };
        match message.map_err(&refused)? {
            Some(peer::SnapshotAnswer { answer: Some(Answer::Response(response)) }) => return Ok(response),
            Some(peer::SnapshotAnswer { answer: Some(Answer::Installing(_)) }) => {}
            _ => return Err(unexpected_response()),
        }
    }
}

fn streaming_error(status: Status) -> StreamingError<C> {
    match status.code() {
        Code::Unavailable | Code::FailedPrecondition => {
            StreamingError::Unreachable(Unreachable::from_string(status.message()))
        }
        _ => StreamingError::Network(NetworkError::from_string(status.message())),
    }
}

fn unexpected_response() -> StreamingError<C> {
    StreamingError::Network(NetworkError::from_string("the receiver of the snapshot sent an unexpected response"))
}

fn stalled(bound: Duration) -> StreamingError<C> {
    StreamingError::Network(NetworkError::from_string(format!("the snapshot made no progress for {bound:?}")))
}

/// The files of a snapshot, in the order of its header.
struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    list: Vec<peer::SnapshotFile>,
}

impl Files {
    async fn list(snapshot: &Snapshot) -> io::Result<Self> {
        let (disk, dir) = snapshot.snapshot.location().ok_or_else(|| io::Error::other("the snapshot has no files"))?;
        blocking(move || {
            let mut names = disk.list(&dir)?;
            names.sort();
            let describe = |name: String| Ok(peer::SnapshotFile { size: disk.open(&dir.join(&name))?.size()?, name });
            let list = names.into_iter().map(describe).collect::<io::Result<_>>()?;
            Ok(Self { disk, dir, list })
        })
        .await
    }

    fn head(&self, snapshot: &Snapshot, vote: Option<&Vote>) -> peer::SnapshotChunk {
        let head = peer::SnapshotHead {
            vote: vote.map(wire::vote_to_wire),
            last_log_id: snapshot.meta.last_log_id.as_ref().map(wire::log_id_to_wire),
            membership: convert::encode(snapshot.meta.last_membership.membership()),
            membership_log_id: snapshot.meta.last_membership.log_id().as_ref().map(wire::log_id_to_wire),
            files: self.list.clone(),
            source: snapshot.snapshot.source(),
            // Without it, a member of 0.2.0 would stay silent during a long installation.
            hears_of_installing: true,
        };
        peer::SnapshotChunk { chunk: Some(Chunk::Head(head)) }
    }

    fn read_except(self, kept: peer::SnapshotKept, progress: watch::Sender<()>) -> ChunkReader {
        let (Self { disk, dir, list }, kept) = (self, BTreeSet::from_iter(kept.files));
        let missing = (0..).zip(list).filter(|(number, _)| !kept.contains(number)).collect();
        ChunkReader { disk, dir, missing, source: None, offset: 0, progress, pacer: Pacer::for_transfer("catch-up") }
    }
}

/// Iterates over the chunks of the files that the receiver lacks.
struct ChunkReader {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The files still to read, with their indexes in the header.
    missing: VecDeque<(u32, peer::SnapshotFile)>,
    /// The file at the front of `missing`, once opened.
    source: Option<Arc<dyn File>>,
    /// Read offset in the current file.
    offset: u64,
    progress: watch::Sender<()>,
    pacer: Pacer,
}

impl Iterator for ChunkReader {
    type Item = io::Result<peer::SnapshotChunk>;

    fn next(&mut self) -> Option<Self::Item> {
        // The previous chunk has been queued, which counts as progress.
        self.progress.send_replace(());
        while self.missing.front()?.1.size == self.offset {
            self.missing.pop_front();
            (self.source, self.offset) = (None, 0);
        }
        let (number, file) = self.missing.front()?.clone();
        Some(self.read(number, &file))
    }
}

impl ChunkReader {
    fn read(&mut self, number: u32, file: &peer::SnapshotFile) -> io::Result<peer::SnapshotChunk> {
        let source = match self.source.take() {
            Some(source) => source,
            None => self.disk.open(&self.dir.join(&file.name))?,
        };
        let offset = self.offset;
        let mut data = vec![0; CHUNK_BYTES.min((file.size - offset) as usize)];
        source.read_exact_at(&mut data, offset)?;
        self.source = Some(source);
        self.offset += data.len() as u64;
        self.pacer.pace(data.len());
        let data = Bytes::from(data);
        let crc32c = crc32c::crc32c(&data);
        let chunk = Chunk::Data(peer::SnapshotData { file: number, offset, data, crc32c });
        Ok(peer::SnapshotChunk { chunk: Some(chunk) })
    }
}
