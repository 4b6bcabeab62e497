//! Recovers a member's state from etcd's files, whether etcd was stopped, killed or copied while it ran.

use quorate_format::position::Position;
use quorate_format::wal::{Entry, FRAME_OVERHEAD_BYTES_MAX, State};
use quorate_member::identity::Identity;

use super::database::Database;
use super::replay::Replay;
use super::wal::EtcdWal;
use super::{Cluster, Release, V2Key, snap};
use crate::segment::{SEGMENT_BYTES, hard_state};
use crate::{Error, Layout, Space};

/// Number of v2 keys that an error names.
const V2_EXAMPLES: usize = 5;

/// A data directory of etcd whose entries can all be converted.
pub struct EtcdDir {
    pub identity: Identity,
    /// `None` if the cluster hasn't agreed on a version yet.
    pub release: Option<Release>,
    /// The last entry that the database has.
    pub applied: Position,
    /// The last entry of the Raft log, committed or not.
    pub last: Position,
    pub state: State,
    /// Whether a committed entry has removed this member.
    pub is_removed: bool,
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
        let (release, stored, listed) = (database.release()?, database.applied()?, database.cluster()?);
        if let Some(found) = release.filter(|release| *release > Release::V3_7) {
            return Err(Error::TooNew(found));
        }
        let (applied, last) = bounds(stored, &wal);
        let Replay { cluster, v2, .. } = match release >= Some(Release::V3_6) {
            true => Replay { cluster: listed, ..Replay::default() },
            false => recover_v2_store(layout, &wal, applied, listed)?,
        };
        let last_reverted = std::fs::read_to_string(layout.last_reverted()).unwrap_or_default();
        let last_reverted = last_reverted.parse().unwrap_or_default();
        let at_applied = Replay { cluster, v2, max_learners, admins: database.admins()?, last_reverted };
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
            applied,
            last,
            state,
            is_removed,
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

    pub(crate) fn applied_cluster(&self) -> &Cluster {
        &self.at_applied.cluster
    }

    /// Returns false for a restored snapshot on which etcd has never run: the first election starts term 2.
    pub fn has_run(&self) -> bool {
        self.state.term > 1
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

/// Rebuilds the v2 store as of `applied`, from the newest `.snap` file before it and the entries between them.
fn recover_v2_store(layout: &Layout, wal: &EtcdWal, applied: Position, listed: Cluster) -> Result<Replay, Error> {
    let mut candidates = wal.snapshots.iter().rev().filter(|snapshot| snapshot.index <= applied.index);
    let read = |at: &Position| Ok::<_, Error>(snap::read(&layout.snap_dir(), *at)?.map(|content| (at.index, content)));
    let (start, (cluster, v2)) = candidates.find_map(|at| read(at).transpose()).transpose()?.unwrap_or_default();
    let mut replay = Replay { cluster, v2, ..Replay::default() };
    wal.for_each(start, applied.index.min(wal.last().index), |entry| replay.skip(&entry, &listed))?;
    // A restore writes the names only to the database.
    for (id, member) in listed.members {
        if replay.cluster.members.get(&id).is_some_and(|known| known.name.is_empty()) {
            replay.cluster.set_attributes(id, member.into_attributes());
        }
    }
    Ok(replay)
}

#[cfg(test)]
mod tests {
    use quorate_format::wal::{Record, Snapshot};

    use super::*;
    use crate::testing::{Fixture, add_learner, put, state, write_database};

    fn snapshot(term: u64, index: u64) -> Record {
        Record::Snapshot(Snapshot { index, term, conf_state: None })
    }

    fn summary(fixture: &Fixture) -> String {
        let EtcdDir { applied, last, state: State { term, vote, commit, .. }, .. } = fixture.read().unwrap();
        format!("applied {applied}, last {last}, term {term}, vote {vote}, commit {commit}")
    }

    #[test]
    fn members_come_from_log_before_3_6_and_from_database_since() {
        for (version, learners) in [("3.0.0", 1), ("3.4.0", 1), ("3.5.0", 1), ("3.6.0", 0), ("3.7.0", 0)] {
            let dir = Fixture::new(version, 2, &[add_learner(2, 2, 9), state(2, 1, 2)]).read().unwrap();
            assert_eq!(dir.cluster().conf_state().learners.len(), learners, "{version}");
        }
        assert!(matches!(Fixture::new("3.8.0", 1, &[]).read(), Err(Error::TooNew(_))));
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
