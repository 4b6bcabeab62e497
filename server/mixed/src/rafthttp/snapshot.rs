//! Receives a snapshot. The body is a framed `Snap` message followed by a bbolt database, which goes to a temporary
//! file.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::Body;
use axum::extract::State;
use http::StatusCode;
use quorate_consensus::{Direction, SnapshotTransfer};
use quorate_format::error_chain;
use quorate_machine::threads::{clean_up, spawn_blocking};
use quorate_member::data_dir::OUTGOING_PREFIX;
use quorate_member::takeover::EtcdVersion;
use quorate_store::PreparedSnapshot;
use quorate_takeover::snapshot;
use tokio::fs::File;
use tokio::io::AsyncWriteExt;
use tokio_util::sync::CancellationToken;

use super::local::{Server, hex};
use super::routes::Sender;
use super::{Error, Event, Options, PeerInfo, Transport, frame};
use crate::message::{Kind, Message};

pub const CHUNK_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub struct ReceivedSnapshot {
    pub prepared: PreparedSnapshot,
    /// By whose rules the following entries apply.
    pub version: EtcdVersion,
    /// Must outlive the installation.
    pub dir: TransferDir,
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
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(dir.database()).await?;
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
pub async fn run_blocking<T: Send + 'static>(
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
