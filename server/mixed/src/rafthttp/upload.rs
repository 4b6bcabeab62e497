//! Sends a snapshot. Its database is encoded from the store meanwhile: a leader whose disk is nearly full must still
//! bring members up to date.

use std::convert::Infallible;
use std::future::pending;
use std::io::{self, Write};
use std::time::Duration;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use http::{Request, header};
use quorate_consensus::{Direction, SnapshotTransfer};
use quorate_format::error_chain;
use quorate_proto::raftpb;
use quorate_takeover::snapshot::Export;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::local::hex;
use super::routes::SNAPSHOT_PATH;
use super::snapshot::{CHUNK_BYTES, run_blocking};
use super::{Error, Event, Peer, Transport, frame};
use crate::message::Message;

/// The receiver responds after it has fsynced or imported the database. It is expected to be at least this fast.
const IMPORT_BYTES_PER_S: u64 = 1 << 20;

/// What precedes the database.
struct Head {
    snapshot: raftpb::Snapshot,
    database_bytes: u64,
}

impl Transport {
    /// Completes a `Snap` message with the store as of now, and sends it. Ends in [`Event::SnapshotSent`].
    pub fn send_snapshot(&self, message: Message) {
        let (local, to, peer) = (self.0.local.clone(), message.to, self.peer(message.to));
        tokio::spawn(async move {
            let outcome = async {
                let peer = peer?;
                tokio::select! {
                    biased;
                    () = peer.stop.cancelled() => Err(Error::Cancelled),
                    () = peer.unresponsive.notified() => Err(Error::Timeout),
                    outcome = send(&peer, message) => outcome,
                }
            };
            let outcome = outcome.await;
            if let Err(error) = &outcome {
                let error = error_chain(error);
                tracing::warn!(remote_peer_id = hex(to), error, "failed to send database snapshot");
                // Raft retries at once, and an export is expensive.
                local.stop.run_until_cancelled(sleep(local.options.timing.rpc)).await;
            }
            local.report(Event::SnapshotSent { to, index: outcome.ok() }).await;
        });
    }
}

/// Returns the snapshot's index.
async fn send(peer: &Peer, message: Message) -> Result<u64, Error> {
    let _slot = peer.snapshot_slot.acquire().await;
    let transfer = SnapshotTransfer::start(peer.local.options.observer.clone(), peer.id, Direction::Send);
    let ((head_sender, head), (chunks, database)) = (oneshot::channel(), mpsc::channel(1));
    // The export's error is the cause of a missing head or a short body. So the upload waits for it, and `chunks` stays
    // open until then.
    let sending = async {
        let Ok(head) = head.await else { return pending().await };
        send_exported(peer, message, head, database).await
    };
    let index = tokio::select! {
        biased;
        sent = sending => sent?,
        Err(error) = export(peer, head_sender, chunks) => return Err(error),
    };
    transfer.succeeded();
    Ok(index)
}

async fn export(peer: &Peer, head: oneshot::Sender<Head>, chunks: mpsc::Sender<Bytes>) -> Result<(), Error> {
    let (store, sender) = (peer.local.options.store.clone(), chunks.clone());
    let receiver = peer.info().filter(|info| !info.is_quorate).map(|info| info.version);
    run_blocking(move |cancel| {
        store.with_export_view(|view| {
            let export = Export::prepare(view, receiver, || cancel.is_cancelled())?;
            let database_bytes = export.database_bytes();
            head.send(Head { snapshot: export.snapshot.clone(), database_bytes }).map_err(|_| Error::Cancelled)?;
            let mut writer = ChunkWriter { chunks: sender, buffer: BytesMut::new(), unsent_bytes: database_bytes };
            export.write_database(&mut writer)?;
            Ok(writer.send_buffer()?)
        })
    })
    .await
}

async fn send_exported(
    peer: &Peer,
    mut message: Message,
    Head { snapshot, database_bytes: bytes }: Head,
    database: mpsc::Receiver<Bytes>,
) -> Result<u64, Error> {
    message.snapshot = Some(Box::new(snapshot));
    let position = message.snapshot_position();
    // Since Raft's request, the store may have applied a later leader's entries, or the finalize entry.
    if position.term > message.term || peer.local.options.state.borrow().finalized.is_some() {
        return Err(Error::Cancelled);
    }
    let (snapshot_index, remote_peer_id) = (position.index, hex(peer.id));
    tracing::info!(snapshot_index, remote_peer_id, bytes, "sending database snapshot");
    upload(peer, &message, database, bytes).await?;
    tracing::info!(snapshot_index, remote_peer_id, bytes, "sent database snapshot");
    Ok(snapshot_index)
}

async fn upload(peer: &Peer, message: &Message, database: mpsc::Receiver<Bytes>, bytes: u64) -> Result<(), Error> {
    let stall_timeout = peer.local.options.timing.snapshot_stall;
    let mut first = BytesMut::new();
    frame::encode(message, &mut first);
    let (chunks, body) = mpsc::channel::<Bytes>(1);
    let request = Request::post(SNAPSHOT_PATH)
        .header(header::CONTENT_TYPE, "application/octet-stream")
        // Without a length, an aborted body could look complete. etcd panics on a truncated database.
        .header(header::CONTENT_LENGTH, first.len() as u64 + bytes)
        .body(Body::from_stream(ReceiverStream::new(body).map(Ok::<_, Infallible>)))?;
    let write = async move {
        let mut parts = futures::stream::iter([first.freeze()]).chain(ReceiverStream::new(database));
        while let Some(chunk) = parts.next().await {
            peer.meter.sent(chunk.len() as u64);
            if timeout(stall_timeout, chunks.send(chunk)).await?.is_err() {
                // The response has the cause.
                break;
            }
        }
        drop(chunks);
        sleep(stall_timeout + Duration::from_secs(bytes / IMPORT_BYTES_PER_S)).await;
        Err(Error::Timeout)
    };
    let mut connection = peer.client.connect().await?;
    tokio::select! {
        biased;
        response = peer.client.send(&mut connection, request) => response.map(drop),
        failure = write => failure,
    }
}

/// Keeps the database's last chunk in its buffer, so that the body of a failed export is too short.
struct ChunkWriter {
    chunks: mpsc::Sender<Bytes>,
    buffer: BytesMut,
    unsent_bytes: u64,
}

impl ChunkWriter {
    fn send_buffer(&mut self) -> io::Result<()> {
        self.unsent_bytes -= self.buffer.len() as u64;
        self.chunks.blocking_send(self.buffer.split().freeze()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (CHUNK_BYTES as u64..self.unsent_bytes).contains(&(self.buffer.len() as u64)) {
            self.send_buffer()?;
        }
        let part = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.buffer.extend_from_slice(part);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn database_is_incomplete_until_export_has_succeeded() {
        let (chunks, mut sent) = mpsc::channel(10);
        let mut writer = ChunkWriter { chunks, buffer: BytesMut::new(), unsent_bytes: 3 * CHUNK_BYTES as u64 };
        writer.write_all(&vec![0; 5 * CHUNK_BYTES]).unwrap();
        writer.flush().unwrap();
        let sent_bytes: usize = std::iter::from_fn(|| sent.try_recv().ok()).map(|chunk| chunk.len()).sum();
        assert_eq!(sent_bytes, 2 * CHUNK_BYTES);
    }
}
