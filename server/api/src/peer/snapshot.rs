//! InstallSnapshot: receives a snapshot when this member needs entries that the leader has already purged from its Raft
//! log.

use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use futures::{Stream, stream};
use quorate_consensus::{Handle, PeerError, PeerHandler};
use quorate_proto::peer::snapshot_answer::Answer;
use quorate_proto::peer::{self};
use tonic::{Status, Streaming};

use super::forward::status;

pub type Responses = Pin<Box<dyn Stream<Item = Result<peer::SnapshotAnswer, Status>> + Send>>;

/// Interval of keepalive messages to the sender while a snapshot is received and installed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Receives and installs a snapshot. The first response lists the files that this member already has, and the last
/// confirms the installation. Keepalives are sent in between.
pub async fn install(
    raft: Handle,
    from: u64,
    dir: &Path,
    chunks: Streaming<peer::SnapshotChunk>,
) -> Result<Responses, Status> {
    let transfer = PeerHandler(&raft).receiving_from(from);
    let incoming = PeerHandler(&raft).accept_snapshot(chunks, dir).await.map_err(log_failure)?;
    tracing::info!(
        local_member_id = format!("{:x}", raft.identity().member_id),
        remote_snapshot_sender_id = format!("{from:x}"),
        incoming_snapshot_index = incoming.index(),
        kept = incoming.reused_files().len(),
        "receiving database snapshot"
    );
    let kept = Answer::Kept(peer::SnapshotKept { files: incoming.reused_files().to_vec() });
    let kept = stream::iter([Ok(peer::SnapshotAnswer { answer: Some(kept) })]);
    let installed = Box::pin(async move {
        let response = PeerHandler(&raft).install_snapshot(incoming).await.map_err(log_failure)?;
        transfer.succeeded();
        Ok(Answer::Response(response))
    });
    let responses = stream::unfold(Some(installed), move |installed| async move {
        let mut installed = installed?;
        let (response, rest) = match tokio::time::timeout(KEEPALIVE_INTERVAL, &mut installed).await {
            Ok(response) => (response, None),
            Err(_) => (Ok(Answer::Installing(peer::SnapshotInstalling {})), Some(installed)),
        };
        Some((response.map(|response| peer::SnapshotAnswer { answer: Some(response) }), rest))
    });
    Ok(Box::pin(stream::StreamExt::chain(kept, responses)))
}

fn log_failure(refusal: PeerError) -> Status {
    tracing::warn!(
        error = &refusal as &dyn std::error::Error,
        note = "failed to receive database snapshot",
        "failed to save incoming database snapshot"
    );
    status(refusal)
}
