//! The exit of a removed member.
//!
//! After `member remove`, the cluster has all writes, and the member exits with success. `--force-new-cluster` also
//! removes members, but keeps only the survivor's Raft log. A member with a newer log may have the only copy of some
//! writes, so it fails, and doesn't advise deleting its data.

use quorate_consensus as consensus;
use quorate_format::position::Position;
use quorate_member::data_dir::DataDir;

use super::{Error, ExitReason, Host, Recovery};
use crate::bootstrap::PeerHttpClient;

const PATH: &str = "/quorate/forced-removals";

/// Serves [`DataDir::forced_removals`] to peers.
pub fn forced_removals_route(removals: String) -> axum::Router {
    axum::Router::new().route(PATH, axum::routing::get(move || std::future::ready(removals.clone())))
}

impl<H: Host> Recovery<'_, H> {
    /// Returns how a stopped member exits. After a removal, it asks the former peers whether one has removed it by
    /// force, and fails if that one's log ended before `last`.
    pub async fn examine_exit(
        &self,
        exit: ExitReason,
        raft: &consensus::Handle,
        last: Position,
    ) -> Result<ExitReason, Error> {
        if !matches!(exit, ExitReason::Removed) {
            return Ok(exit);
        }
        let urls: Vec<String> = raft.status().members.into_iter().flat_map(|member| member.peer_urls).collect();
        let kept = self.forced_removal(&urls, raft.identity().member_id).await;
        if let Some(kept) = kept.filter(|kept| *kept < last) {
            let reason = format!("its Raft log ends at term:index {last}, and the survivor's ended at {kept}");
            self.data_dir.mark_removed_with_writes(&reason)?;
        }
        ExitReason::after_removal(self.data_dir)
    }

    /// Asks the peers whether one has removed the member `id` by force. Returns where that one's log ended then.
    pub(super) async fn forced_removal(&self, peer_urls: &[String], id: u64) -> Option<Position> {
        let (peers, urls) = (PeerHttpClient::new(self.config, self.dial), self.other_urls(peer_urls));
        let responses = futures::future::join_all(urls.iter().map(|url| peers.get(url, PATH))).await;
        responses.iter().flatten().find_map(|response| survivors_end(response.body(), id))
    }
}

impl ExitReason {
    /// Returns how a removed member exits.
    pub fn after_removal(data_dir: &DataDir) -> Result<Self, Error> {
        data_dir.removed_with_writes()?.map_or(Ok(Self::Removed), |reason| Err(Error::RemovedWithWrites(reason)))
    }
}

/// Returns where the survivor's log ended when it removed the member `id`.
fn survivors_end(removals: &[u8], id: u64) -> Option<Position> {
    let prefix = format!("{id:x} ");
    str::from_utf8(removals).ok()?.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
}
