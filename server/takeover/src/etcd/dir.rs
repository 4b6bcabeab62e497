//! Recovers a member's state from etcd's files, whether etcd was stopped, killed or copied while it ran.

use quorate_format::file::origin::Origin;
use quorate_format::position::Position;
use quorate_format::wal::{ConfState, Entry, FRAME_OVERHEAD_BYTES_MAX, State};
use quorate_member::identity::Identity;
use quorate_wal::SEGMENT_BYTES;

use super::database::Database;
use super::replay::{AppliedChanges, Replay};
use super::wal::EtcdWal;
use super::{Cluster, Member, Mismatches, Release, V2Key, snap};
use crate::segment::hard_state;
use crate::{Error, Layout, MixedState, Space};

/// Number of v2 keys that an error names.
const V2_EXAMPLES: usize = 5;

/// A data directory of etcd whose entries can all be converted.
pub struct EtcdDir {
    pub identity: Identity,
    /// `None` if the cluster hasn't agreed on a version yet.
    pub release: Option<Release>,
    /// As the database has it, which is 3.0 before that agreement.
    pub cluster_version: Option<Release>,
    /// The last entry that the database has.
    pub applied: Position,
    /// The last entry of the Raft log, committed or not.
    pub last: Position,
    pub state: State,
    /// Whether a committed entry has removed this member.
    pub is_removed: bool,
    recorded_origin: Option<Origin>,
    pub(crate) database: Database,
    wal: EtcdWal,
    at_applied: Replay,
    at_last: Replay,
    unapplied_bytes: u64,
}

impl EtcdDir {
    /// `max_learners` is etcd's `--max-learners`, which decides whether an entry adds a learner.
    pub fn read(layout: &Layout, max_learners: usize) -> Result<Self, Error> {
        let wal = EtcdWal::scan(&layout.wal_dir)?;
        let database = newest_database(layout, &wal)?;
        let (release, stored) = (database.release()?, database.applied()?);
        if let Some(found) = release.filter(|release| *release > Release::V3_7) {
            return Err(Error::TooNew(found));
        }
        let (applied, last) = bounds(stored, &wal);
        let recovered = recover_members(layout, &wal, &database, applied)?;
        let last_reverted = std::fs::read_to_string(layout.last_reverted()).unwrap_or_default();
        let last_reverted = last_reverted.parse().unwrap_or_default();
        let at_applied = Replay { release, max_learners, admins: database.admins()?, last_reverted, ..recovered };
        let identity = wal.identity;
        let state = hard_state(wal.state, identity.member_id, applied, last);
        let mut is_removed = at_applied.cluster.removed.contains(&identity.member_id);
        let (mut at_last, mut unapplied_bytes) = (at_applied.clone(), 0);
        wal.for_each(applied.index, last.index.max(state.commit), |entry| {
            unapplied_bytes += (at_last.convert(&entry)?.data.len() + FRAME_OVERHEAD_BYTES_MAX) as u64;
            is_removed |= entry.index <= state.commit && at_last.cluster.removed.contains(&identity.member_id);
            Ok(())
        })?;
        if at_last.cluster.members.is_empty() {
            return Err(Error::NoMembers(database.path));
        }
        Ok(Self {
            identity,
            release,
            cluster_version: database.cluster_version()?,
            applied,
            last,
            state,
            is_removed,
            recorded_origin: Origin::read(&layout.member()),
            database,
            wal,
            at_applied,
            at_last,
            unapplied_bytes,
        })
    }

    /// Returns the members as of the last entry.
    pub fn cluster(&self) -> &Cluster {
        &self.at_last.cluster
    }

    /// Returns the mismatches as of the last applied entry, and those that later entries add. They rule out a mixed
    /// cluster.
    pub fn mismatches(&self) -> Mismatches {
        let (first, last) = (&self.at_applied.mismatches, &self.at_last.mismatches);
        Mismatches { known: &first.known | &last.known, possible: &first.possible | &last.possible }
    }

    pub(crate) fn applied_cluster(&self) -> &Cluster {
        &self.at_applied.cluster
    }

    /// Returns the state as of the last applied entry. With v2 keys, the member can't become mixed.
    pub(crate) fn mixed_state(&self) -> Option<MixedState> {
        self.v2_keys().next().is_none().then(|| MixedState { v2: self.at_applied.v2.clone(), ..MixedState::default() })
    }

    /// Returns the last entry that Quorate wrote before a revert.
    pub(crate) fn last_reverted(&self) -> Position {
        self.at_applied.last_reverted
    }

    /// Returns false for a restored snapshot on which etcd has never run: the first election starts term 2.
    pub fn has_run(&self) -> bool {
        self.state.term > 1
    }

    /// Returns the origin of the restored snapshot, or `None` if etcd has run on the directory.
    pub fn origin(&self) -> Result<Option<Origin>, Error> {
        if self.has_run() {
            return Ok(None);
        }
        // The rows count too, because etcd's restore records no origin.
        Ok(Some(if self.database.is_from_mixed_cluster()? {
            Origin::Mixed
        } else if self.database.has_policy()? {
            Origin::Native
        } else {
            self.recorded_origin.unwrap_or(Origin::Etcd)
        }))
    }

    pub fn database_bytes(&self) -> u64 {
        self.database.size_bytes()
    }

    pub fn v2_keys(&self) -> impl Iterator<Item = V2Key<'_>> {
        self.at_last.v2.keys()
    }

    pub fn check_no_v2_keys(&self) -> Result<(), Error> {
        let examples: Vec<String> = self.v2_keys().take(V2_EXAMPLES).map(|key| format!("{:?}", key.key)).collect();
        match self.v2_keys().count() {
            0 => Ok(()),
            count => Err(Error::V2Keys { count, examples: examples.join(", ") }),
        }
    }

    /// Returns the space that an import needs if the data doesn't compress.
    pub fn space(&self, layout: &Layout) -> Result<Vec<Space>, Error> {
        let generous = self.space_for(layout, self.database_bytes())?;
        // Most of the file may be free pages. Only a full scan tells.
        if generous.iter().all(|space| space.check().is_ok()) {
            Ok(generous)
        } else {
            self.space_for(layout, self.database.row_bytes()?)
        }
    }

    /// Returns the space that an import needs to write `data_bytes` of the store, and to run afterwards.
    pub(crate) fn space_for(&self, layout: &Layout, data_bytes: u64) -> Result<Vec<Space>, Error> {
        // Quorate also preallocates the next segment.
        let wal_bytes = self.unapplied_bytes.max(SEGMENT_BYTES) + SEGMENT_BYTES;
        let spaces = Space::measure(layout, data_bytes + self.unapplied_bytes, wal_bytes)?;
        Ok(spaces.into_iter().map(Space::with_headroom).collect())
    }

    /// Passes the entries after [`EtcdDir::applied`] to `each`, unchanged.
    pub(crate) fn raw_entries(&self, each: impl FnMut(Entry) -> Result<(), Error>) -> Result<(), Error> {
        self.wal.for_each(self.applied.index, self.last.index, each)
    }

    /// Passes the same entries to `each`, converted for a native cluster.
    pub(crate) fn converted_entries(&self, mut each: impl FnMut(Entry) -> Result<(), Error>) -> Result<(), Error> {
        let mut replay = self.at_applied.clone();
        self.raw_entries(|entry| each(replay.convert(&entry)?))
    }
}

/// Opens `db`, or the leader's snapshot if etcd crashed before it renamed that to `db`.
fn newest_database(layout: &Layout, wal: &EtcdWal) -> Result<Database, Error> {
    let database = Database::open(&layout.database())?;
    let index = wal.snapshots.last().map_or(0, |snapshot| snapshot.index);
    let received = layout.snap_dir().join(format!("{index:016x}.snap.db"));
    if database.applied()?.index < index && received.exists() { Database::open(&received) } else { Ok(database) }
}

/// Returns the positions of the last applied entry and of the last entry. `stored` is the database's position.
fn bounds(stored: Position, wal: &EtcdWal) -> (Position, Position) {
    let last = wal.last();
    match wal.term_of(stored.index) {
        // The WAL's term counts, because etcd 3.4 doesn't maintain the database's.
        Some(term) if stored.index <= wal.state.commit || term >= stored.term => {
            (Position::new(term, stored.index), last)
        }
        None if stored.index < last.index => (stored, last),
        // etcd applies an entry while it writes it, so the WAL may end earlier or still have the replaced entry.
        _ => {
            let applied = Position::new(if stored.term == 0 { last.term } else { stored.term }, stored.index);
            (applied, applied)
        }
    }
}

/// Returns Raft's configuration and the v2 store as of `applied`, from where the cluster's release takes them.
fn recover_members(layout: &Layout, wal: &EtcdWal, database: &Database, applied: Position) -> Result<Replay, Error> {
    let (release, listed) = (database.release()?, database.cluster()?);
    // Since 3.7, each start builds the configuration from the member list.
    if release >= Some(Release::V3_7) {
        return Ok(Replay { cluster: listed, ..Replay::default() });
    }
    let saved = database.conf_state()?;
    let changes = AppliedChanges { listed: &listed, voters: &saved.voters };
    if release < Some(Release::V3_6) {
        return replay_from_snapshot(layout, wal, applied, &changes);
    }
    // 3.6 has its member list in the database, but still replays the configuration.
    let mut cluster = listed.clone();
    if wal.term_of(applied.index) == Some(applied.term) {
        let replayed = replay_from_snapshot(layout, wal, applied, &changes)?.cluster;
        let ConfState { voters, learners, .. } = replayed.conf_state();
        cluster.members = replayed.members.into_iter().chain(cluster.members).collect();
        cluster = cluster.with_configuration(&voters, &learners);
    } else {
        // The database is ahead of the WAL.
        for Member { id, is_learner, .. } in cluster.members.values_mut() {
            *is_learner |= saved.learners.contains(id);
        }
    }
    Ok(Replay { mismatches: Mismatches::between(&listed, &cluster), cluster, ..Replay::default() })
}

/// Reads the newest `.snap` file before `applied`, and follows the entries between them.
fn replay_from_snapshot(
    layout: &Layout,
    wal: &EtcdWal,
    applied: Position,
    changes: &AppliedChanges<'_>,
) -> Result<Replay, Error> {
    let mut candidates = wal.snapshots.iter().rev().filter(|snapshot| snapshot.index <= applied.index);
    let read = |at: &Position| Ok::<_, Error>(snap::read(&layout.snap_dir(), *at)?.map(|content| (at.index, content)));
    let (start, mut replay) = candidates.find_map(|at| read(at).transpose()).transpose()?.unwrap_or_default();
    wal.for_each(start, applied.index.min(wal.last().index), |entry| replay.skip(&entry, changes))?;
    // A restore writes the names only to the database.
    for (id, member) in &changes.listed.members {
        if replay.cluster.members.get(id).is_some_and(|known| known.name.is_empty()) {
            replay.cluster.set_attributes(*id, member.clone().into_attributes());
        }
    }
    Ok(replay)
}

#[cfg(test)]
mod tests {
    use quorate_format::wal::{Record, Snapshot};
    use quorate_member::takeover::EtcdVersion;

    use super::*;
    use crate::testing::{Fixture, add_learner, promote, put, state, update, write_database, write_members};

    fn snapshot(term: u64, index: u64) -> Record {
        Record::Snapshot(Snapshot { index, term, conf_state: None })
    }

    fn summary(fixture: &Fixture) -> String {
        let EtcdDir { applied, last, state: State { term, vote, commit, .. }, .. } = fixture.read().unwrap();
        format!("applied {applied}, last {last}, term {term}, vote {vote}, commit {commit}")
    }

    #[test]
    fn members_come_from_log_before_3_7_and_from_database_since() {
        for (version, learners) in [("3.0.0", 1), ("3.4.0", 1), ("3.5.0", 1), ("3.6.0", 1), ("3.7.0", 0)] {
            let dir = Fixture::new(version, 2, &[add_learner(2, 2, 9), state(2, 1, 2)]).read().unwrap();
            assert_eq!(dir.cluster().conf_state().learners.len(), learners, "{version}");
        }
        assert!(matches!(Fixture::new("3.8.0", 1, &[]).read(), Err(Error::TooNew(_))));
    }

    /// Entries 2 to 4 add, update and promote member 9. The database lists it as a voter, and has `saved` as its
    /// `confState`.
    fn updated_learner(version: &str, applied: u64, last: u64, saved: &str) -> Result<EtcdDir, Error> {
        let entries = [add_learner(2, 2, 9), update(2, 3, 9), promote(2, 4, 9)];
        let fixture = Fixture::new(version, 0, &[&entries[..last as usize - 1], &[state(2, 1, last)]].concat());
        write_members(&fixture.layout.database(), version, Position::new(2, applied), &[1, 9], saved);
        fixture.read()
    }

    const STILL_LEARNER: &str = r#"{"voters":[1],"learners":[9]}"#;

    #[test]
    fn learner_that_etcd_lists_as_voter_stays_learner() {
        for (minor, applied, last) in [(5, 3, 3), (5, 4, 4), (6, 3, 3), (6, 3, 4), (6, 4, 4), (6, 7, 3)] {
            let dir = updated_learner(&format!("3.{minor}.0"), applied, last, STILL_LEARNER).unwrap();
            assert_eq!(dir.cluster().conf_state().voters, [1], "3.{minor}, {applied} of {last}");
            assert_eq!(dir.mismatches().first(EtcdVersion::new(3, minor, 8)), Some(9));
        }
    }

    #[test]
    fn update_of_learner_is_harmless_on_releases_that_keep_the_flag() {
        let mismatches = updated_learner("3.5.0", 3, 3, STILL_LEARNER).unwrap().mismatches();
        assert_eq!(mismatches.first(EtcdVersion::new(3, 5, 31)), None);
        for version in ["3.5.0", "3.6.0"] {
            let dir = updated_learner(version, 4, 4, r#"{"voters":[1,9]}"#).unwrap();
            assert_eq!((dir.cluster().conf_state().voters, dir.mismatches().contains(9)), (vec![1, 9], false));
        }
    }

    #[test]
    fn unapplied_promotion_with_unknown_effect_is_refused() {
        let outcome = updated_learner("3.5.0", 3, 4, STILL_LEARNER);
        assert!(matches!(outcome, Err(Error::UncertainPromotion { index: 4, id: 9 })));
    }

    #[test]
    fn listed_member_that_raft_lacks_is_no_voter() {
        let dir = updated_learner("3.6.0", 1, 1, "{}").unwrap();
        assert_eq!((dir.cluster().conf_state().voters, dir.mismatches().known), (vec![1], [9].into()));
    }

    #[test]
    fn rejected_learner_stays_rejected_with_higher_limit() {
        let fixture = Fixture::new("3.5.0", 3, &[add_learner(2, 2, 8), add_learner(2, 3, 9), state(2, 1, 3)]);
        assert_eq!(EtcdDir::read(&fixture.layout, 2).unwrap().cluster().conf_state().learners, [8]);
    }

    #[test]
    fn database_ahead_of_wal_ends_log() {
        let fixture = Fixture::new("3.4.0", 9, &[put(2, 2, "a"), put(2, 3, "b"), state(2, 5, 1)]);
        assert_eq!(summary(&fixture), "applied 2:9, last 2:9, term 2, vote 5, commit 9");
        write_database(&fixture.layout.database(), "3.7.0", Position::new(3, 2));
        assert_eq!(summary(&fixture), "applied 3:2, last 3:2, term 3, vote 1, commit 2");
    }

    #[test]
    fn received_snapshot_replaces_database_and_conflicting_entries() {
        let records = [put(2, 2, "a"), put(2, 3, "b"), put(2, 4, "c"), snapshot(3, 3), state(3, 5, 3)];
        let fixture = Fixture::new("3.7.0", 1, &records);
        assert!(matches!(fixture.read(), Err(Error::MissingEntry { index: 3, .. })));
        write_database(&fixture.layout.snap_dir().join("0000000000000003.snap.db"), "3.7.0", Position::new(3, 3));
        assert_eq!(summary(&fixture), "applied 3:3, last 3:3, term 3, vote 5, commit 3");
    }

    #[test]
    fn uncommitted_snapshot_is_ignored() {
        let fixture = Fixture::new("3.7.0", 1, &[put(2, 2, "a"), state(3, 5, 2), snapshot(3, 9)]);
        assert_eq!(summary(&fixture), "applied 1:1, last 2:2, term 3, vote 5, commit 2");
    }

    #[test]
    fn database_copied_before_newest_snapshot_is_replayed() {
        let fixture = Fixture::new("3.5.0", 1, &[put(2, 2, "a"), put(2, 3, "b"), state(2, 5, 3), snapshot(2, 3)]);
        assert_eq!(summary(&fixture), "applied 1:1, last 2:3, term 2, vote 5, commit 3");
    }
}
