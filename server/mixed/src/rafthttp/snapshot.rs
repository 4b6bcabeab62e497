//! Snapshot transfers. The body is a framed `Snap` message followed by a bbolt database, which both sides keep in a
//! temporary file.

use std::convert::Infallible;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use http::{Request, StatusCode, header};
use quorate_consensus::{Direction, SnapshotTransfer};
use quorate_format::error_chain;
use quorate_machine::full_disk::DiskSpace;
use quorate_machine::threads::{clean_up, spawn_blocking};
use quorate_member::data_dir::OUTGOING_PREFIX;
use quorate_member::takeover::EtcdVersion;
use quorate_store::PreparedSnapshot;
use quorate_takeover::snapshot;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::local::{Server, hex};
use super::routes::{SNAPSHOT_PATH, Sender};
use super::{Error, Event, Options, Peer, PeerInfo, Transport, frame};
use crate::message::{Kind, Message};

const CHUNK_BYTES: usize = 256 << 10;
/// The receiver responds after it has fsynced or imported the database. It is expected to be at least this fast.
const IMPORT_BYTES_PER_S: u64 = 1 << 20;

#[derive(Debug)]
pub struct ReceivedSnapshot {
    pub prepared: PreparedSnapshot,
    /// By whose rules the following entries apply.
    pub version: EtcdVersion,
    /// Must outlive the installation.
    pub dir: TransferDir,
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
async fn send(peer: &Peer, mut message: Message) -> Result<u64, Error> {
    let _slot = peer.snapshot_slot.acquire().await;
    let transfer = SnapshotTransfer::start(peer.local.options.observer.clone(), peer.id, Direction::Send);
    let (local, receiver) = (peer.local.clone(), peer.info().filter(|info| !info.is_quorate).map(|info| info.version));
    let (dir, snapshot) = run_blocking(move |cancel| {
        let Options { store, snapshot_dir, .. } = &local.options;
        let bytes = store.size().in_use.unsigned_abs();
        if DiskSpace::from_path(snapshot_dir).is_ok_and(|space| !space.fits_temporary(bytes)) {
            return Err(Error::NoSpace);
        }
        let dir = TransferDir::create(snapshot_dir)?;
        let snapshot = snapshot::export(store, &dir.database(), receiver, || cancel.is_cancelled())?;
        Ok((dir, snapshot))
    })
    .await?;
    message.snapshot = Some(Box::new(snapshot));
    let position = message.snapshot_position();
    // Since Raft's request, the store may have applied a later leader's entries, or the finalize entry.
    if position.term > message.term || peer.local.options.state.borrow().finalized.is_some() {
        return Err(Error::Cancelled);
    }
    let file = File::open(dir.database()).await?;
    let (snapshot_index, remote_peer_id, bytes) = (position.index, hex(peer.id), file.metadata().await?.len());
    tracing::info!(snapshot_index, remote_peer_id, bytes, "sending database snapshot");
    upload(peer, &message, file, bytes).await?;
    tracing::info!(snapshot_index, remote_peer_id, bytes, "sent database snapshot");
    transfer.succeeded();
    Ok(snapshot_index)
}

async fn upload(peer: &Peer, message: &Message, mut file: File, file_bytes: u64) -> Result<(), Error> {
    let stall_timeout = peer.local.options.timing.snapshot_stall;
    let mut chunk = BytesMut::new();
    frame::encode(message, &mut chunk);
    let (chunks, body) = mpsc::channel::<Bytes>(1);
    let request = Request::post(SNAPSHOT_PATH)
        .header(header::CONTENT_TYPE, "application/octet-stream")
        // Without a length, an aborted body could look complete. etcd panics on a truncated database.
        .header(header::CONTENT_LENGTH, chunk.len() as u64 + file_bytes)
        .body(Body::from_stream(ReceiverStream::new(body).map(Ok::<_, Infallible>)))?;
    let write = async move {
        while !chunk.is_empty() {
            peer.meter.sent(chunk.len() as u64);
            if timeout(stall_timeout, chunks.send(chunk.split().freeze())).await?.is_err() {
                // The response has the cause.
                break;
            }
            chunk.reserve(CHUNK_BYTES);
            file.read_buf(&mut chunk).await?;
        }
        drop(chunks);
        sleep(stall_timeout + Duration::from_secs(file_bytes / IMPORT_BYTES_PER_S)).await;
        Err(Error::Timeout)
    };
    let mut connection = peer.client.connect().await?;
    tokio::select! {
        biased;
        response = peer.client.send(&mut connection, request) => response.map(drop),
        failure = write => failure,
    }
}

/// Responds only after the import, because the leader would otherwise send the next snapshot in the meantime.
pub async fn receive(State(transport): State<Transport>, sender: Sender, body: Body) -> Result<StatusCode, Error> {
    let (peer, local) = (&sender.peer, &transport.0.local);
    let transfer = SnapshotTransfer::start(local.options.observer.clone(), peer.id, Direction::Receive);
    let mut reader = frame::Reader::new(body, local.options.timing.snapshot_stall, peer.meter.clone());
    let message = reader.message().await?;
    let (index, from) = (message.snapshot_position().index, hex(peer.id));
    if message.kind() != Kind::Snap || index == 0 {
        return Err(Error::Invalid("the message is not a snapshot"));
    }
    if message.to != local.id() {
        return Err(Error::OtherMember);
    }
    // The latest transfer wins, so that a new leader doesn't wait for a stalled one.
    let cancel = peer.stop.child_token();
    *transport.0.incoming_snapshot.lock() = Some(cancel.clone().drop_guard());
    tracing::info!(remote_snapshot_sender_id = from, incoming_snapshot_index = index, "receiving database snapshot");
    let free_bytes = local.free_bytes().await;
    match cancel.run_until_cancelled(import(&sender, &message, reader)).await.unwrap_or(Err(Error::Cancelled)) {
        Ok(mut received) => {
            received.version = rules_version(sender.server, transport.peers().into_values());
            tracing::info!(
                remote_snapshot_sender_id = from,
                incoming_snapshot_index = index,
                "received and saved database snapshot"
            );
            transfer.succeeded();
            local.resume_snapshots();
            local.report(Event::Snapshot(message, Box::new(received))).await;
            Ok(StatusCode::NO_CONTENT)
        }
        Err(Error::Snapshot(error)) if error.is_permanent() => {
            local.report(Event::Fatal(format!("cannot use the snapshot of member {from}: {error}"))).await;
            Err(error.into())
        }
        Err(failure) => {
            let error = error_chain(&failure);
            tracing::warn!(remote_snapshot_sender_id = from, error, "failed to save incoming database snapshot");
            if failure.is_out_of_space() {
                local.clone().pause_snapshots(peer.id, free_bytes);
            }
            Err(failure)
        }
    }
}

/// Returns by whose rules the entries after a snapshot apply. A Quorate sender has that version from the log. An etcd
/// sender has only its own, and other etcd members may be older.
fn rules_version(sender: Server, peers: impl IntoIterator<Item = PeerInfo>) -> EtcdVersion {
    if sender.is_quorate {
        return sender.version;
    }
    let etcd = peers.into_iter().filter(|peer| !peer.is_quorate && peer.active_since.is_some());
    etcd.map(|peer| peer.version).fold(sender.version, Ord::min)
}

async fn import(sender: &Sender, message: &Message, mut reader: frame::Reader) -> Result<ReceivedSnapshot, Error> {
    let (local, version) = (sender.peer.local.clone(), sender.server.version);
    let parent = local.options.snapshot_dir.clone();
    let dir = run_blocking(move |_| TransferDir::create(&parent)).await?;
    let mut file = File::create_new(dir.database()).await?;
    loop {
        let chunk = reader.up_to(CHUNK_BYTES).await?;
        file.write_all(&chunk).await?;
        if chunk.len() < CHUNK_BYTES {
            break;
        }
    }
    file.flush().await?;
    let snapshot = message.snapshot.clone().unwrap_or_default();
    run_blocking(move |cancel| {
        let Options { store, store_options, .. } = &local.options;
        let received = snapshot::Received::open(&snapshot, &dir.database(), version)?;
        let prepared = received.prepare(store, store_options, &dir.0.join("store"), || cancel.is_cancelled())?;
        Ok(ReceivedSnapshot { prepared, version, dir })
    })
    .await
}

/// Runs `work` off the runtime. Dropping the future cancels the token.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce(CancellationToken) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let cancel = CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    spawn_blocking(move || work(cancel)).await?
}

/// The files of one transfer. They are deleted on drop, or else at the next start, by their prefix.
#[derive(Debug)]
pub struct TransferDir(PathBuf);

impl TransferDir {
    fn create(parent: &Path) -> Result<Self, Error> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let path = parent.join(format!("{OUTGOING_PREFIX}rafthttp-{}", NEXT.fetch_add(1, Ordering::Relaxed)));
        std::fs::DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }

    fn database(&self) -> PathBuf {
        self.0.join("db")
    }
}

impl Drop for TransferDir {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        clean_up(move || drop(std::fs::remove_dir_all(path)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connected_etcd_lowers_version_of_snapshot_from_etcd() {
        let [old, new] = [6, 7].map(|minor| EtcdVersion::new(3, minor, 0));
        for case @ (is_from_quorate, is_quorate, is_connected, expected) in
            [(false, false, true, old), (false, false, false, new), (false, true, true, new), (true, false, true, new)]
        {
            let active_since = is_connected.then(std::time::Instant::now);
            let peer = PeerInfo { is_quorate, version: old, active_since, has_full_disk: false };
            assert_eq!(
                rules_version(Server { is_quorate: is_from_quorate, version: new }, [peer]),
                expected,
                "{case:?}"
            );
        }
    }
}
