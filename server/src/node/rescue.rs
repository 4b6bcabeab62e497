//! `--force-new-cluster` on a member whose log is damaged, incomplete or missing: continues with the store, and with the entries after it that can
//! still be read.

use super::Error;
use super::open::Opening;
use crate::bootstrap;
use crate::data_folder::Loss;
use crate::identity::Identity;
use crate::store::Store;
use crate::wal::{self, Wal};

impl Opening<'_> {
    /// Makes a new log after a start has failed with `error`. Returns an error if that can't help.
    pub(super) async fn rescue(&self, error: Error) -> Result<(), Error> {
        if !matches!(error, Error::LogDamaged(_) | Error::LogMissing { .. } | Error::LogBehindStore { .. }) {
            return Err(error);
        }
        // Closed at the end, so that the next attempt can open the store again.
        let (store, _writer) = match self.open_store().await {
            Err(damage) if damage.is_loss() => self.mend_store(damage).await?,
            opened => opened?,
        };
        let Identity { cluster_id, member_id } = match self.folder.identity() {
            Some(identity) => identity,
            None => self.identity_alone(&store).await?,
        };
        if let Some(loss) = self.loss(&error, None, Some(&store))? {
            if !self.forces() {
                // An earlier start has carried out the flag, which is only still set.
                return Err(error);
            }
            self.ensure_not_counted_on(&loss).await?;
            // If this start is interrupted, the next one must not take part in the old cluster with what is left.
            self.folder.note_loss(&loss)?;
        }
        let (start, owner) = (store.applied(), wal::Metadata { node_id: member_id, cluster_id });
        match Wal::salvage(&self.wal_dir, owner, start, &self.wal_options()) {
            Ok(true) => Ok(()),
            Ok(false) => Err(Error::ForceRefused("this member has no data that can be read. Restore a snapshot")),
            Err(wal::Error::Purged { first_index: first, .. }) => {
                Err(Error::StoreTooOld { folder: self.config.data_dir.clone(), applied: start.index, first })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns an error if the cluster continues without this member, so that it isn't lost.
    pub(super) async fn ensure_cluster_is_lost(
        &self,
        wal: &Wal,
        store: &Store,
        identity: Identity,
    ) -> Result<(), Error> {
        match bootstrap::others_with_quorum(self.config, wal, store, self.dial, identity).await? {
            Some(running) => Err(Error::ClusterRuns(running)),
            None => Ok(()),
        }
    }

    /// Returns the ids of this member in a new cluster of its own, because those in its former cluster are lost. Without them, the other members
    /// can't say whether they still count on this one, so no other member may run.
    async fn identity_alone(&self, store: &Store) -> Result<Identity, Error> {
        let members = bootstrap::newest_members(None, Some(store))?;
        let mut peer_urls: Vec<String> = members.into_iter().flat_map(|member| member.peer_urls).collect();
        peer_urls.extend(self.folder.peers().unwrap_or_default());
        if bootstrap::others_answer(self.config, self.dial, &peer_urls).await {
            return Err(Error::ForceRefused(
                "the ids of this member are lost, and other members of its cluster run. Remove it, and add it again with an empty data folder",
            ));
        }
        Ok(bootstrap::static_list::alone(self.config).map_err(bootstrap::Error::from)?)
    }

    /// Returns an error if other members run and still count on this one. It has forgotten its votes, so the others could elect a leader that lacks
    /// acknowledged writes.
    pub(super) async fn ensure_not_counted_on(&self, loss: &Loss) -> Result<(), Error> {
        if !bootstrap::is_counted_on(self.config, self.dial, loss).await {
            return Ok(());
        }
        Err(Error::ForceRefused(
            "this member has lost data, and other members of its cluster run. Start it without the flag, and they replace it",
        ))
    }
}
