//! InstallSnapshot: receives a snapshot when this member needs entries that the leader has already purged from its Raft
//! log.

use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use futures::{Stream, stream};
use quorate_consensus::{Handle, Refusal};
use quorate_proto::peer::snapshot_answer::Answer;
use quorate_proto::peer::{self};
use tonic::{Status, Streaming};

use super::forward::status;

pub type Answers = Pin<Box<dyn Stream<Item = Result<peer::SnapshotAnswer, Status>> + Send>>;

/// Interval of keepalive messages to the sender while a snapshot is received and installed.
const SIGN_OF_LIFE: Duration = Duration::from_secs(5);

/// Receives and installs a snapshot. The first response lists the files that this member already has, and the last
/// confirms the installation. Keepalives are sent in between.
pub async fn install(
    raft: Handle,
    from: u64,
    dir: &Path,
    pieces: Streaming<peer::SnapshotChunk>,
) -> Result<Answers, Status> {
    let transfer = raft.receiving_from(from);
    let incoming = raft.begin_snapshot(pieces, dir).await.map_err(refused)?;
    tracing::info!(
        local_member_id = format!("{:x}", raft.identity().member_id),
        remote_snapshot_sender_id = format!("{from:x}"),
        incoming_snapshot_index = incoming.index(),
        kept = incoming.kept().len(),
        "receiving database snapshot"
    );
    let kept = Answer::Kept(peer::SnapshotKept { files: incoming.kept().to_vec() });
    let kept = stream::iter([Ok(peer::SnapshotAnswer { answer: Some(kept) })]);
    let pause = if incoming.sender_hears_of_installing() { SIGN_OF_LIFE } else { Duration::MAX };
    let installed = Box::pin(async move {
        let response = raft.install_snapshot(incoming).await.map_err(refused)?;
        transfer.succeeded();
        Ok(Answer::Response(response))
    });
    let answers = stream::unfold(Some(installed), move |installed| async move {
        let mut installed = installed?;
        let (answer, rest) = match tokio::time::timeout(pause, &mut installed).await {
            Ok(answer) => (answer, None),
            Err(_) => (Ok(Answer::Installing(peer::SnapshotInstalling {})), Some(installed)),
        };
        Some((answer.map(|answer| peer::SnapshotAnswer { answer: Some(answer) }), rest))
    });
    Ok(Box::pin(stream::StreamExt::chain(kept, answers)))
}

fn refused(refusal: Refusal) -> Status {
    tracing::warn!(
        error = &refusal as &dyn std::error::Error,
        note = "failed to receive database snapshot",
        "failed to save incoming database snapshot"
    );
    status(refusal)
}
