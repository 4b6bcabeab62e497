//! `--force-new-cluster` with a corrupt, truncated or missing WAL: continues with the store and any readable entries
//! after it.

use quorate_member::identity::Identity;
use quorate_store::Store;
use quorate_wal::{self as wal, Wal};

use super::inspect::{Finding, Remains, newest_members};
use super::{Error, Host, Recovery};
use crate::bootstrap::{self, Peers};

impl<H: Host> Recovery<'_, H> {
    /// Replaces the WAL with a new one that holds its readable entries.
    pub(super) async fn salvage(&self, finding: &Finding) -> Result<(), Error> {
        // Dropped on return, so that the next inspection can reopen the store.
        let (store, _writer) = self.open_store().await?;
        let Identity { cluster_id, member_id } = match self.folder.identity()? {
            Some(identity) => identity,
            None => self.identity_alone(&store).await?,
        };
        if let Some(remains) = &finding.remains {
            self.ensure_not_counted_on(remains).await?;
            // Record the loss first: after a crash, the member must not rejoin the old cluster with a salvaged WAL.
            self.folder.note_loss(&remains.to_loss(finding.reason(), self.successor(remains.identity.member_id)?))?;
        }
        let (start, owner) = (store.applied(), wal::Metadata { node_id: member_id, cluster_id });
        match Wal::salvage(&self.config.wal_path(), owner, start, &self.host.wal_options()) {
            Ok(true) => Ok(()),
            Ok(false) => Err(Error::ForceRefused("this member has no data that can be read. Restore a snapshot")),
            Err(wal::Error::Purged { first_index: first, .. }) => {
                Err(Error::StoreTooOld { folder: self.config.data_dir.clone(), applied: start.index, first })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Derives single-member cluster IDs for a member that has lost its own. Fails if any peer is running, because
    /// without the old ID there is no way to check that this member was removed.
    async fn identity_alone(&self, store: &Store) -> Result<Identity, Error> {
        let members = newest_members(None, Some(store))?;
        let mut peer_urls: Vec<String> = members.into_iter().flat_map(|member| member.peer_urls).collect();
        peer_urls.extend(self.folder.peers().unwrap_or_default());
        if !Peers::new(self.config, self.dial).ask(&self.other_urls(&peer_urls)).await.is_empty() {
            return Err(Error::ForceRefused(
                "the ids of this member are lost, and other members of its cluster are running. Remove it, and add it again with an empty data directory",
            ));
        }
        Ok(bootstrap::static_list::alone(self.config).map_err(bootstrap::Error::from)?)
    }

    /// Fails if running peers still list this process as a member. It has forgotten its votes, so it could help elect a
    /// leader that lacks acknowledged writes.
    pub(super) async fn ensure_not_counted_on(&self, remains: &Remains) -> Result<(), Error> {
        match self.members(remains).await.get(&remains.identity.member_id) {
            Some(peer_urls) if self.is_called_here(peer_urls).await => Err(Error::ForceRefused(
                "this member has lost data, and other members of its cluster are running. Start it without the flag, and they replace it",
            )),
            _ => Ok(()),
        }
    }
}
