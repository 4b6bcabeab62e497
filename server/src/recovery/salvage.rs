//! `--force-new-cluster` with a corrupt, truncated or missing WAL: continues with the store and any readable entries
//! after it.

use quorate_machine::mark;
use quorate_member::identity::Identity;
use quorate_store::Store;
use quorate_wal::{self as wal, Wal};

use super::inspect::{FaultReport, SurvivingState, newest_members};
use super::{Error, Host, Recovery};
use crate::bootstrap::{self, PeerHttpClient};

impl<H: Host> Recovery<'_, H> {
    /// Replaces the WAL with a new one that holds its readable entries.
    pub(super) async fn salvage(&self, report: &FaultReport) -> Result<(), Error> {
        // Dropped on return, so that the next inspection can reopen the store.
        let (store, _writer) = self.open_store().await?;
        let Identity { cluster_id, member_id } = match self.data_dir.identity()? {
            Some(identity) => identity,
            None => self.standalone_identity(&store).await?,
        };
        if let Some(surviving) = &report.surviving {
            self.ensure_not_listed_by_peers(surviving).await?;
            // Record the loss first: after a crash, the member must not rejoin the old cluster with a salvaged WAL.
            self.data_dir
                .record_loss(&surviving.to_loss(report.reason(), self.successor(surviving.identity.member_id)?))?;
        }
        mark!("recovery: forced cluster salvages its WAL");
        let (start, owner) = (store.applied(), wal::Metadata { node_id: member_id, cluster_id });
        match Wal::salvage(&self.config.wal_path(), owner, start, &self.host.wal_options()) {
            Ok(true) => Ok(()),
            Ok(false) => Err(Error::ForceRefused("this member has no data that can be read. Restore a snapshot")),
            Err(wal::Error::Purged { first_index: first, .. }) => {
                Err(Error::StoreTooOld { dir: self.config.data_dir.clone(), applied: start.index, first })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Derives single-member cluster IDs for a member that has lost its own. Fails if any peer is running, because
    /// without the old ID there is no way to check that this member was removed.
    async fn standalone_identity(&self, store: &Store) -> Result<Identity, Error> {
        let members = newest_members(None, Some(store))?;
        let mut peer_urls: Vec<String> = members.into_iter().flat_map(|member| member.peer_urls).collect();
        peer_urls.extend(self.data_dir.peers().unwrap_or_default());
        if !PeerHttpClient::new(self.config, self.dial).member_lists(&self.other_urls(&peer_urls)).await.is_empty() {
            return Err(self.refuse_force(Error::ForceRefused(
                "the ids of this member are lost, and other members of its cluster are running. Remove it, and add it \
                 again with an empty data directory",
            )));
        }
        Ok(bootstrap::static_list::standalone_identity(self.config).map_err(bootstrap::Error::from)?)
    }

    /// Fails if running peers still list this process as a member. It has forgotten its votes, so it could help elect a
    /// leader that lacks acknowledged writes.
    pub(super) async fn ensure_not_listed_by_peers(&self, surviving: &SurvivingState) -> Result<(), Error> {
        match self.members(surviving).await.get(&surviving.identity.member_id) {
            Some(peer_urls) if self.serves_peer_urls(peer_urls).await => Err(self.refuse_force(Error::ForceRefused(
                "this member has lost data, and other members of its cluster are running. Start it again, and they \
                 replace it",
            ))),
            _ => Ok(()),
        }
    }
}
