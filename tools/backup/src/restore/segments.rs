//! The recorded changes that a restore replays, as one segment for each timeline.

use std::sync::Arc;

use object_store::ObjectStore;
use quorate_format::bbolt::Reader;

use super::access::{Access, Recording};
use super::fork_check::ForkCheck;
use super::{Error, Replay, ReplayBase, SelectedState, await_recorder};
use crate::changes::{ChunkName, ChunkStore, Log, RecoveryPoint, RecoveryTarget};
use crate::codec::DecryptionKeys;
use crate::manifest::Manifest;
use crate::timeline::tree::Descendant;
use crate::timeline::{LastRows, TimelineId};

const LATER_ACCESS_NOT_RECORDED: &str = "users, roles and passwords are those of an earlier timeline, because their \
    later changes are not recorded: repeat them, such as the deletion of a user";

/// The changes of one timeline, up to the target or to the fork of the next timeline.
#[derive(Clone)]
pub struct Segment {
    pub chunk_store: ChunkStore,
    /// The revision of the backup, or the first revision of a later timeline.
    pub after: i64,
    pub target: RecoveryTarget,
    /// Whether the target is the end of the change log, which is then in `log`.
    pub is_latest: bool,
    pub log: Option<Log>,
    /// What the next timeline has up to the target, if a forced recovery began it.
    pub last_rows: Option<LastRows>,
}

/// The chunks of all segments. They are listed once, so that each replay reads the same.
pub struct ListedChanges<'a> {
    segments: Vec<(&'a Segment, Vec<ChunkName>)>,
    pub stored_bytes: u64,
}

impl Segment {
    /// Returns a segment without changes.
    pub fn new(chunk_store: ChunkStore, after: i64) -> Self {
        Self {
            chunk_store,
            after,
            target: RecoveryTarget::Revision(after),
            is_latest: false,
            log: None,
            last_rows: None,
        }
    }

    pub(super) fn after_backup(backup: &Manifest, store: &Arc<dyn ObjectStore>, keys: &DecryptionKeys) -> Self {
        Self::new(ChunkStore::for_backup(backup, store.clone(), keys.clone()), backup.revision)
    }

    /// Moves on to the last of `descendants`, and returns the segments before it, each up to the next one's fork.
    pub fn descend(&mut self, descendants: &[Descendant<'_>]) -> Vec<Self> {
        let (store, keys) = (self.chunk_store.store.clone(), self.chunk_store.keys.clone());
        let end_at_fork = |(id, origin, fork): &Descendant<'_>| {
            let chunk_store = ChunkStore::for_timeline(id, store.clone(), keys.clone()).at(origin.time);
            let parent = std::mem::replace(self, Self::new(chunk_store, origin.first_revision));
            Self { target: RecoveryTarget::Revision(fork.revision), last_rows: fork.last_rows.clone(), ..parent }
        };
        descendants.iter().map(end_at_fork).collect()
    }

    pub async fn recording<'a>(&'a self, backup: &'a Manifest) -> Result<Recording<'a>, Error> {
        let Self { ref chunk_store, target, is_latest, log, .. } = *self;
        let log = if is_latest { log } else { chunk_store.log().await? };
        Ok(Recording { chunk_store, backup, log, target, is_latest })
    }
}

impl SelectedState {
    /// Returns the timeline to which the state belongs.
    pub fn timeline(&self) -> TimelineId {
        self.segments
            .last()
            .map_or_else(|| self.backup.manifest.timeline_id(), |last| last.chunk_store.timeline().clone())
    }

    /// Reads all changes after the backup, because only that finds a gap. Returns `None` if there is no segment.
    pub async fn dry_run(&self) -> Result<Option<RecoveryPoint>, Error> {
        let Some(replay) = ListedChanges::list(&self.segments).await?.replay(None)? else { return Ok(None) };
        replay.dry_run().await.map(Some)
    }

    /// Returns the last bump of the revision between the segments. The cluster was compacted there.
    pub fn last_bump(&self) -> Option<i64> {
        let mut forks = self.segments.iter().zip(self.segments.iter().skip(1));
        forks
            .rfind(|(parent, child)| parent.target != RecoveryTarget::Revision(child.after))
            .map(|(_, child)| child.after)
    }

    /// Takes the users, roles and policy from the last timeline that has recorded them.
    pub async fn access(&self, snapshot: &Reader) -> Result<Access, Error> {
        let mut skips_changes = false;
        for (index, segment) in self.segments.iter().enumerate().rev() {
            let recording = segment.recording(&self.backup.manifest).await?;
            if index == 0 || recording.has_state().await? {
                let Access { buckets, warning } = recording.access(snapshot).await?;
                let warning = warning.or_else(|| skips_changes.then(|| LATER_ACCESS_NOT_RECORDED.to_owned()));
                return Ok(Access { buckets, warning });
            }
            skips_changes |= recording.log.is_some();
        }
        Ok(Access::default())
    }
}

impl<'a> ListedChanges<'a> {
    /// If a target is a very recent time, this first waits for the recorder.
    pub async fn list(segments: &'a [Segment]) -> Result<Self, Error> {
        let mut listed = Self { segments: Vec::new(), stored_bytes: 0 };
        for segment @ Segment { chunk_store, after, target, .. } in segments {
            await_recorder(chunk_store, *after, *target).await;
            let objects = chunk_store.objects(*after, *target).await?;
            listed.stored_bytes +=
                objects.iter().filter(|(name, _)| name.last > *after).map(|(_, bytes)| bytes).sum::<u64>();
            listed.segments.push((segment, objects.into_iter().map(|(name, _)| name).collect()));
        }
        Ok(listed)
    }

    /// Starts a replay on the backup's `snapshot`. Returns `None` if there is no segment.
    ///
    /// Without the snapshot, the replay can't check that the backup has the same history as the changes.
    pub fn replay(&self, snapshot: Option<&Reader>) -> Result<Option<Replay>, Error> {
        self.start(snapshot.map(ReplayBase::from_snapshot).transpose()?, snapshot)
    }

    /// Like [`Self::replay`], for segments that continue another replay.
    pub fn replay_after(&self, base: ReplayBase) -> Result<Option<Replay>, Error> {
        self.start(Some(base), None)
    }

    fn start(&self, mut base: Option<ReplayBase>, snapshot: Option<&Reader>) -> Result<Option<Replay>, Error> {
        let replays =
            Vec::from_iter(self.segments.iter().map(|(Segment { chunk_store, after, target, .. }, names)| {
                let base = base.take().unwrap_or_else(|| ReplayBase::from_revision(*after));
                Replay::start(chunk_store.clone(), names.clone(), chunk_store.cluster_id(), &base, *target)
            }));
        let forks = ForkCheck::new(self.segments.iter().map(|(segment, _)| *segment), snapshot)?;
        let replay = replays.into_iter().rev().reduce(|later, earlier| earlier.followed_by(later));
        Ok(replay.map(|replay| replay.checked_by(forks)))
    }
}
