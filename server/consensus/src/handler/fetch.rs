//! FetchSnapshot: a member that doesn't run Raft copies the store of another member. That needs no leader, so the
//! member returns even if the others have no quorum without it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_format::position::Position;
use quorate_machine::threads;
use quorate_member::identity::Identity;
use quorate_proto::peer;
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_store::{self as store, Writer};
use quorate_tls::net::dial::Dialer;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{PeerError, PeerHandler, snapshot};
use crate::headers::REMOVED_HEADER;
use crate::observer::NoopObserver;
use crate::storage::checkpoint::Builder;
use crate::timing::Timing;
use crate::transport::{self, Traffic, Transport};

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Snapshot(#[from] snapshot::Error),
    #[error("failed to install the snapshot")]
    Install(#[from] store::Error),
}

/// A snapshot that another member is ready to send.
pub struct SnapshotOffer {
    requests: mpsc::Sender<peer::FetchRequest>,
    head: peer::SnapshotChunk,
    chunks: Streaming<peer::SnapshotChunk>,
    stall: Duration,
}

impl SnapshotOffer {
    /// Asks the member `source` at `peer_urls` for a snapshot that continues after the entry `committed`.
    pub async fn request(
        identity: Identity,
        (source, peer_urls): (u64, &[String]),
        Position { term, index }: Position,
        timing: Timing,
        dial: Dialer,
    ) -> Result<Self, FetchError> {
        let transport = Transport::new(identity, timing, dial, Arc::new(NoopObserver));
        let client = transport.client_at(source, peer_urls, Traffic::Snapshot);
        let mut client = client.map_err(|error| FetchError::Refused(error.to_string()))?;
        let first = peer::FetchRequest { committed: Some(peer::LogId { term, index }), kept: None };
        let (requests, later) = mpsc::channel(1);
        let request = transport.request(source, tokio_stream::once(first).chain(ReceiverStream::new(later)));
        let stall = timing.snapshot_stall;
        let opening = async {
            let mut chunks = client.fetch_snapshot(request).await?.into_inner();
            Ok((chunks.message().await?.unwrap_or_default(), chunks))
        };
        match tokio::time::timeout(stall, opening).await.unwrap_or_else(|_| Err(stalled())) {
            Ok((head, chunks)) => Ok(Self { requests, head, chunks, stall }),
            Err(status) if status.metadata().contains_key(REMOVED_HEADER) => Err(FetchError::Removed),
            Err(status) => Err(FetchError::Refused(status.to_string())),
        }
    }

    pub fn bytes(&self) -> u64 {
        let Some(Chunk::Head(head)) = &self.head.chunk else { return 0 };
        head.files.iter().map(|file| file.size).fold(0, u64::saturating_add)
    }

    /// Receives the snapshot below `dir`, and replaces the store with it.
    pub async fn install(self, mut writer: Writer, dir: &Path) -> Result<(), FetchError> {
        let (Self { requests, head, chunks, stall }, store) = (self, writer.store());
        let chunks = chunks.timeout(stall).map(|chunk| chunk.unwrap_or_else(|_| Err(stalled())));
        let chunks = Box::pin(tokio_stream::once(Ok(head)).chain(chunks));
        let incoming = snapshot::start(chunks, store.disk(), dir).await?;
        let kept = Some(peer::SnapshotKept { files: incoming.reused_files().to_vec() });
        // If the sender is gone, the next chunk has the reason.
        let _ = requests.send(peer::FetchRequest { committed: None, kept }).await;
        let received = incoming.finish().await?;
        received.check(&store).await?;
        let prepared = received.snapshot.snapshot.take_prepared().ok_or(snapshot::Error::Incomplete)?;
        let installed = threads::spawn_blocking(move || writer.install_snapshot(prepared)).await;
        Ok(installed.map_err(|error| store::Error::Dir(error.to_string()))??)
    }
}

fn stalled() -> Status {
    Status::deadline_exceeded("the snapshot made no progress")
}

impl PeerHandler<'_> {
    /// Serves FetchSnapshot from a checkpoint below `dir`.
    pub async fn fetch_snapshot(
        self,
        mut requests: Streaming<peer::FetchRequest>,
        dir: &Path,
    ) -> Result<ReceiverStream<peer::SnapshotChunk>, PeerError> {
        // The store of a mixed member has etcd's membership entries.
        self.native()?;
        let local = self.0.local();
        let first = requests.message().await.map_err(snapshot::Error::Sender)?;
        let peer::LogId { term, index } = first.and_then(|first| first.committed).unwrap_or_default();
        let committed = Position::new(term, index);
        if self.0.applied() <= index || !local.has_committed(committed) {
            return Err(PeerError::NotAhead(committed));
        }
        let served = async {
            let checkpoint = Builder::new(local.store.clone(), dir.to_owned(), Arc::default()).checkpoint().await?;
            transport::snapshot::serve(&local.transport, checkpoint, requests).await
        };
        Ok(ReceiverStream::new(served.await.map_err(PeerError::Checkpoint)?))
    }
}
