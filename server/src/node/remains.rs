//! Finds out what a member still has and knows if its log or its store can't be used.

use super::Error;
use super::open::Opening;
use crate::bootstrap;
use crate::config::url::texts;
use crate::identity::Identity;
use crate::position::Position;
use crate::raft;
use crate::store::Store;
use crate::wal::{self, Readable, Wal};

/// The readable rest of a member's data.
pub(super) struct Remains {
    /// The last entry that can be read, in the log or in the store.
    pub(super) last: Position,
    /// Peer URLs of the other members. `None` if nothing that can be read says whether there are any.
    pub(super) others: Option<Vec<String>>,
}

impl Remains {
    /// Returns whether no other member is known.
    pub(super) fn may_be_alone(&self) -> bool {
        self.others.as_ref().is_none_or(Vec::is_empty)
    }
}

impl Opening<'_> {
    /// Reads what is left. `wal` is `None` if the log can't be opened. Its beginning may still be readable.
    pub(super) fn remains(&self, own: Identity, wal: Option<&Wal>, store: Option<&Store>) -> Result<Remains, Error> {
        let applied = store.map(Store::applied).unwrap_or_default();
        let Readable { last, members: changed } = match wal {
            Some(wal) => Readable { last: wal.last(), members: None },
            None => {
                let owner = wal::Metadata { node_id: own.member_id, cluster_id: own.cluster_id };
                // An error means that the log has nothing that can follow the store.
                Wal::readable(&self.wal_dir, owner, applied, &self.wal_options()).unwrap_or_default()
            }
        };
        let members = match changed {
            Some(data) => raft::members_of(&data).map_err(bootstrap::Error::Membership)?,
            None => bootstrap::newest_members(wal, store)?,
        };
        let others = members.iter().filter(|member| member.id != own.member_id);
        let others: Vec<String> = others.flat_map(|member| member.peer_urls.clone()).collect();
        let others = Some(others).filter(|_| !members.is_empty());
        // After `--force-new-cluster`, the data may lack the change by which this member became the only one.
        let recorded = self.folder.peers().filter(|_| others.is_none() || self.folder.was_forced());
        let others = recorded.or(others).or_else(|| self.listed());
        Ok(Remains { last: last.max(applied), others })
    }

    /// Returns the other members' URLs on the command line. `None` if it has no others.
    fn listed(&self) -> Option<Vec<String>> {
        Some(texts(&bootstrap::static_list::others(self.config))).filter(|urls| !urls.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::open::tests::{FORCE, cut_all_segments, find_loss, remove_log, run_through, start, try_start};
    use super::super::open::{Opened, Start};
    use super::*;
    use crate::data_folder::{DataFolder, note_peers};

    #[tokio::test]
    async fn a_damaged_member_knows_its_last_entry_and_the_others_without_a_list() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, log) = (DataFolder::open(dir.path()).unwrap(), dir.path().join("member/wal"));
        let other = format!("unix://{}/other", dir.path().display());
        let list = format!("--initial-cluster=default=http://localhost:2380,other={other}");
        let Opened { wal, .. } = start(&folder, dir.path(), &list).await;
        // A running member does this.
        note_peers(folder.member(), std::slice::from_ref(&other));
        let (last, (done, written)) = (Position::new(1, 2), wal::receipt());
        let entry = wal::Entry { kind: wal::EntryKind::Normal, position: last, data: Default::default() };
        wal.append(vec![entry], done).await.unwrap();
        written.await.unwrap();
        wal.close().await.unwrap();
        // The store is empty, as after a crash before the first flush.
        for (damage, last) in [(cut_all_segments as fn(&Path), last), (remove_log as fn(&Path), Position::default())] {
            damage(&log);
            let loss = find_loss(&folder, dir.path()).await.unwrap().unwrap();
            assert_eq!((loss.last, loss.peer_urls), (last, vec![other.clone()]));
        }
        std::fs::remove_file(dir.path().join("member/peers")).unwrap();
        let refused = find_loss(&folder, dir.path()).await.unwrap_err().to_string();
        assert!(refused.contains("start this member with --initial-cluster"), "{refused}");
    }

    /// The flag is still set. The lost end of the log had the change by which the member became the only one.
    #[tokio::test]
    async fn a_member_that_was_made_the_only_one_does_not_wait_for_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        let other = format!("unix://{}/other", dir.path().display());
        let list = format!("--initial-cluster=default=http://localhost:2380,other={other}");
        let Opened { wal, .. } = start(&folder, dir.path(), &list).await;
        wal.close().await.unwrap();
        folder.mark_forced().unwrap();
        cut_all_segments(&dir.path().join("member/wal"));
        let Opened { wal, store, .. } = start(&folder, dir.path(), &format!("{list} {FORCE}")).await;
        assert_eq!(bootstrap::newest_members(Some(&wal), Some(&store)).unwrap().len(), 1);
    }

    #[tokio::test]
    async fn a_member_that_has_lost_its_log_and_its_ids_is_not_taken_for_a_new_one() {
        for last in [Position::default(), Position::new(3, 300)] {
            let dir = tempfile::tempdir().unwrap();
            let (folder, flag) = (DataFolder::open(dir.path()).unwrap(), "--force-new-cluster=false");
            let Opened { wal, identified, .. } = start(&folder, dir.path(), flag).await;
            wal.close().await.unwrap();
            if last.index > 0 {
                run_through(last, &folder, dir.path(), flag).await;
            }
            remove_log(&dir.path().join("member/wal"));
            std::fs::remove_file(dir.path().join("member/begun")).unwrap();
            let refused = try_start(&folder, dir.path(), flag).await.err().unwrap().to_string();
            assert!(refused.contains("a part of the data folder is gone"), "{refused}");

            let forced = match try_start(&folder, dir.path(), FORCE).await {
                Ok(Start::Member(opened)) => Some((opened.store.applied(), opened.identified.member_id)),
                _ => None,
            };
            // An empty store has nothing to continue with.
            assert_eq!(forced, (last.index > 0).then_some((last, identified.member_id)));
        }
    }
}
