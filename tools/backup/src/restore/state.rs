//! Selects a state in a store: a backup, and the recorded changes of each timeline from there to the target.

use std::sync::Arc;

use object_store::ObjectStore;

use super::segments::Segment;
use super::select::{self, BackupSelector, SelectedBackup};
use crate::catalogue::{self, CLOCK_SKEW, Listing};
use crate::changes::{ChunkStore, Log, Period, RecoveryTarget, Rollback, Survey};
use crate::codec::DecryptionKeys;
use crate::manifest::Manifest;
use crate::report::{Failure, MESSAGE_CHARS_MAX, Reason};
use crate::timeline::Overview;
use crate::timeline::tree::{self, Ancestry, Timeline};

/// The flags of `restore` and `verify` that select a state.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct StateSelector {
    #[command(flatten)]
    pub backup: BackupSelector,

    /// Use the last recorded state: a backup, and all changes that continue it. `restore` does so without a target
    #[arg(long, conflicts_with_all = ["at", "at_revision"])]
    pub latest: bool,

    /// Whether `--cluster-id` also selects the timelines that have replaced that cluster. Otherwise an ID that stays in
    /// a start script or a manifest would select old data in the next disaster.
    #[arg(skip)]
    pub follows_successors: bool,
}

/// A backup, and the changes to replay after it.
pub struct SelectedState {
    pub backup: SelectedBackup,
    /// Oldest first. Without any, the state is that of the backup.
    pub segments: Vec<Segment>,
    /// The highest revision in the whole store, if the choice has needed to list that.
    pub highest_revision: Option<i64>,
}

impl StateSelector {
    /// Returns `None` only for `--latest` without other flags, if the store is certainly empty.
    pub async fn choose(
        &self,
        store: &Arc<dyn ObjectStore>,
        keys: &DecryptionKeys,
    ) -> Result<Option<SelectedState>, Failure> {
        let choice = &self.backup;
        if !self.latest && choice.recovery_target().is_none() {
            let backup = select::choose(store, keys, choice).await?;
            return Ok(Some(SelectedState { backup, segments: Vec::new(), highest_revision: None }));
        }
        self.choose_in(&Overview::read(store, keys).await?, store, keys).await
    }

    /// Like [`Self::choose`] with `--latest` or a target, for a caller that has read the store already.
    pub async fn choose_in(
        &self,
        overview: &Overview,
        store: &Arc<dyn ObjectStore>,
        keys: &DecryptionKeys,
    ) -> Result<Option<SelectedState>, Failure> {
        let choice = &self.backup;
        let named;
        let (mut backup, descendants) = if choice.id.is_some() {
            let backup = select::choose(store, keys, choice).await?;
            named = backup.manifest.clone();
            (backup, select::continue_backup(overview, choice, &named)?.descendants)
        } else if overview.backups.entries.is_empty() && self.latest {
            without_backup(choice, &overview.backups, &overview.survey).map_or(Ok(()), Err)?;
            return check_is_store(&**store).await.map(|()| None);
        } else {
            let Ancestry { backup, descendants } = select::find(overview, choice, self.follows_successors)?;
            (select::read(&**store, choice, &overview.backups, &backup.id).await?, descendants)
        };
        let mut last = Segment::after_backup(&backup.manifest, store, keys);
        let segments = last.descend(&descendants);
        if self.latest && choice.id.is_none() {
            check_is_newest(&overview.backups, &backup.manifest, &last, &overview.survey).await?;
            backup.warning = choice.cluster_id.as_ref().and_then(|_| later_timeline(overview, &last));
        }
        let state = self.complete(backup, segments, last, &overview.survey).await?;
        Ok(Some(SelectedState { highest_revision: Some(overview.highest_revision()), ..state }))
    }

    /// Sets the target of the `last` segment, and adds it unless it is certainly empty.
    async fn complete(
        &self,
        mut backup: SelectedBackup,
        mut segments: Vec<Segment>,
        mut last: Segment,
        survey: &Survey,
    ) -> Result<SelectedState, Failure> {
        let timeline = last.chunk_store.timeline().clone();
        if let Some(target) = self.backup.recovery_target() {
            segments.push(Segment { target, ..last });
        } else if self.latest {
            last.is_latest = true;
            last.log = current_log(&last, &backup.manifest, survey.logs.get(&timeline).copied()).await?;
            let revision = last.log.map_or(last.after, |log| log.revision().max(last.after));
            if let Some(log) = last.log.filter(|log| log.last.name.last > revision) {
                let partial = format!("revision {} was recorded only in part, so it is left out", log.last.name.last);
                backup.warning = Some(backup.warning.into_iter().chain([partial]).collect::<Vec<_>>().join("; "));
            }
            if last.log.is_some() || survey.access.contains_key(&timeline) || !segments.is_empty() {
                segments.push(Segment { target: RecoveryTarget::Revision(revision), ..last });
            }
        }
        Ok(SelectedState { backup, segments, highest_revision: None })
    }

    /// The failure of a command that needs a backup, if [`Self::choose`] has returned `None`.
    pub fn empty_error(&self) -> Failure {
        select::missing_error(&self.backup, None)
    }

    /// Adds the alternatives to a failure to read the latest state.
    pub fn explain(&self, mut failure: Failure, state: &SelectedState) -> Failure {
        if self.latest && matches!(failure.error, Reason::ChangesMissing | Reason::BackupDamaged) {
            let advice = format!("; {}", choose_state(&state.backup.manifest));
            let kept = failure.message.floor_char_boundary(MESSAGE_CHARS_MAX.saturating_sub(advice.len()));
            failure.message.replace_range(kept.., &advice);
        }
        failure
    }
}

/// Returns a warning if the store has a later timeline than that of `last`.
fn later_timeline(overview: &Overview, last: &Segment) -> Option<String> {
    let chosen = overview.timelines.iter().find(|timeline| timeline.id == *last.chunk_store.timeline())?;
    let live = tree::live_ends(&Vec::from_iter(&overview.timelines));
    let Timeline { id, last_time, .. } =
        live.into_iter().find(|one| one.replaces(chosen) || one.last_time > chosen.last_time)?;
    Some(format!("timeline {id} has data up to {last_time:.0}, which --cluster-id (bootstrap.auto.clusterId) left out"))
}

/// Fails if another backup may have newer data than the state that ends with `last`.
async fn check_is_newest(all: &Listing, chosen: &Manifest, last: &Segment, survey: &Survey) -> Result<(), Failure> {
    let time = all.entries.iter().find(|entry| entry.manifest.id == chosen.id).map_or(chosen.taken, |entry| entry.time);
    if let Some((id, stored)) = &all.newest_unreadable
        && time.duration_since(*stored) <= CLOCK_SKEW
    {
        let message = format!(
            "backup {id} can't be read, and may be newer than {0}: delete it, or choose with --id {0} (on Kubernetes: \
             select.id)",
            chosen.id
        );
        return Err(Failure { error: Reason::BackupDamaged, message });
    }
    // etcd has no timelines, so a cluster that has lost its data looks like its own continuation.
    let timeline = last.chunk_store.timeline();
    let log = last.chunk_store.without_abandoned(survey.logs.get(timeline).copied()).await?;
    let reached = log.map_or(last.after, |log| log.revision().max(last.after));
    let mut backups = all.entries.iter().map(|entry| &entry.manifest);
    let Some(higher) = backups.find(|other| other.revision > reached && other.timeline_id() == *timeline) else {
        return Ok(());
    };
    let message = format!(
        "the cluster went back from revision {} in backup {} to revision {} in backup {}, as after a start on an empty \
         disk: choose one with --id and --latest (on Kubernetes: select.id and select.latest)",
        higher.revision, higher.id, chosen.revision, chosen.id
    );
    Err(Failure { error: Reason::BackupAmbiguous, message })
}

fn choose_state(backup: &Manifest) -> String {
    format!(
        "the latest state can't be restored from backup {}: choose only a backup with --id, or an earlier \
         state with --at-revision or --at (on Kubernetes: select.id, select.revision or select.time)",
        backup.id
    )
}

/// Returns why a store without a readable backup doesn't count as empty.
fn without_backup(choice: &BackupSelector, listed: &Listing, survey: &Survey) -> Option<Failure> {
    const OR_ELSE: &str = "to start without that data, delete it or use another prefix";
    let (error, message) = if let Some((id, _)) = &listed.newest_unreadable {
        (Reason::BackupDamaged, format!("backup {id} can't be read, and there is no other; {OR_ELSE}"))
    } else if choice.cluster_id.is_some() || choice.timeline.is_some() {
        return Some(select::missing_error(choice, None));
    } else if let Some(timeline) = survey.logs.keys().chain(survey.access.keys()).chain(&survey.origins).next() {
        (
            Reason::BackupMissing,
            format!("this store has recorded changes in {}, but no backup; {OR_ELSE}", timeline.prefix()),
        )
    } else if let Some(id) = &listed.unfinished {
        (Reason::BackupMissing, format!("the only backup, {id}, is unfinished or has lost its manifest; {OR_ELSE}"))
    } else {
        let object = survey.other.as_ref()?;
        (Reason::BackupMissing, format!("this store has no backup, but isn't empty: it has {object}; {OR_ELSE}"))
    };
    Some(Failure::new(error, &std::io::Error::other(message)))
}

/// Fails unless the store reports a missing object as missing. The client takes any XML document for an empty listing,
/// such as a web page or the list of buckets from a wrong endpoint.
pub async fn check_is_store(store: &dyn ObjectStore) -> Result<(), Failure> {
    match catalogue::read(store, "does-not-exist").await {
        Err(catalogue::Error::Missing(_)) => Ok(()),
        Err(error) if error.reason() != Reason::BackupDamaged => Err(error.into()),
        Ok(_) | Err(_) => {
            let message = "the store lists no backup, but returns one that doesn't exist: correct its endpoint";
            Err(Failure { error: Reason::StoreMisconfigured, message: message.to_owned() })
        }
    }
}

/// Returns the change log without the end that a rollback has abandoned. Fails if `backup` precedes that rollback.
async fn current_log(segment: &Segment, backup: &Manifest, log: Option<Log>) -> Result<Option<Log>, Failure> {
    let chunk_store = &segment.chunk_store;
    match (chunk_store.period().await?, log) {
        (Period { until: Some(Rollback { time, revision, .. }), .. }, _) => {
            let message =
                format!("the cluster went back to revision {revision} at {time:.0}; {}", choose_state(backup));
            Err(Failure { error: Reason::ChangesMissing, message })
        }
        (Period { since: None, .. }, Some(log)) => {
            check_no_rollback(chunk_store, backup, &log).await.map(|()| Some(log))
        }
        _ => Ok(chunk_store.without_abandoned(log).await?),
    }
}

/// Detects a rollback that an earlier release has left unmarked. A replay to the highest revision would restore the
/// abandoned writes instead of the newest.
async fn check_no_rollback(chunk_store: &ChunkStore, backup: &Manifest, log: &Log) -> Result<(), Failure> {
    let (highest, newest) = (log.revision(), log.newest.name.last);
    if highest <= backup.revision.max(newest) {
        return Ok(());
    }
    // The replay reports an unreadable chunk, if it needs it.
    if chunk_store.try_read(&log.newest.name).await?.is_none()
        || log.newest.times(chunk_store).await?.1 <= log.last.times(chunk_store).await?.1
    {
        return Ok(());
    }
    let message = format!("the cluster went back from revision {highest} to {newest}; {}", choose_state(backup));
    Err(Failure { error: Reason::ChangesMissing, message })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use quorate_proto::timeline::{self as proto, Parent, Recovery};

    use super::*;
    use crate::changes::{Chunk, Row, Watermark};
    use crate::codec::Encoding;
    use crate::manifest::Compression;
    use crate::pruning::retention::Retention;
    use crate::pruning::{self, Scope};
    use crate::timeline::{Origin, TimelineId};
    use crate::{layout, transfer};

    const BUMP: i64 = 1_000_000_000;

    /// All objects have the present time, as in a copy of a store.
    struct Store(Arc<dyn ObjectStore>);

    fn day(number: i64) -> Timestamp {
        Timestamp::from_second(1_700_000_000 + number * 86_400).unwrap()
    }

    impl Store {
        fn new() -> Self {
            Self(Arc::new(InMemory::new()))
        }

        /// Adds a backup with the ID `CLUSTER-REVISION`.
        async fn backup(&self, cluster: u64, taken: Timestamp, revision: i64) {
            let (id, file) = (format!("{cluster:x}-{revision}"), tempfile::NamedTempFile::new().unwrap());
            std::fs::write(file.path(), "data").unwrap();
            let encoding = Encoding { compression: Compression::None, recipients: Vec::new() };
            let uploaded = transfer::upload(&*self.0, &id, "one", file.reopen().unwrap(), &encoding).await.unwrap();
            let manifest = transfer::tests::manifest(&id, uploaded, &encoding);
            let manifest = Manifest { cluster_id: format!("{cluster:x}"), revision, taken, ..manifest };
            self.put(&layout::manifest(&id), manifest.into_json().unwrap()).await;
        }

        async fn chunk(&self, cluster_id: u64, time: Timestamp, after: i64, last: i64) {
            let key = |main| quorate_format::revision::Revision::new(main, 0).to_bytes().to_vec().into();
            let rows = (after + 1..=last).map(|main| Row { key: key(main), value: "v".into() }).collect();
            let watermarks = vec![Watermark { revision: last, unix_ms: time.as_millisecond(), late_through: 0 }];
            let chunk_store = ChunkStore::new(self.0.clone(), cluster_id);
            let chunk = Chunk { cluster_id, after, last, watermarks, rows, ..Chunk::default() };
            let (name, bytes) = chunk_store.encode(&chunk).unwrap();
            // The times of objects are compared in milliseconds.
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            chunk_store.write(&name, bytes).await.unwrap();
        }

        /// Announces that `cluster` was restored from `parent` at `revision`.
        async fn restored(&self, cluster_id: u64, parent: u64, revision: i64) {
            let parent = Some(Parent { cluster_id: parent, revision, ..Parent::default() });
            let recovery = Some(Recovery { cluster_id, first_revision: revision + BUMP, parent, of_parent: None });
            let (id, record) =
                (TimelineId { cluster_id, nonce: 0, branch: None }, proto::Timeline { nonce: 0, recovery });
            Origin::announce(&self.0, &DecryptionKeys::default(), &id, Some(&record)).await.unwrap().unwrap();
        }

        async fn put(&self, name: &str, bytes: Vec<u8>) {
            self.0.put(&name.into(), bytes.into()).await.unwrap();
        }

        async fn choose(&self, backup: BackupSelector) -> Result<Option<SelectedState>, Failure> {
            StateSelector { backup, latest: true, follows_successors: false }
                .choose(&self.0, &DecryptionKeys::default())
                .await
        }

        /// Returns the backup and the target, `empty`, or the reason of the failure.
        async fn outcome(&self, backup: BackupSelector) -> String {
            match self.choose(backup).await {
                Ok(Some(SelectedState { backup, segments, .. })) => {
                    let targets = segments.iter().map(|segment| match segment.target {
                        RecoveryTarget::Revision(number) | RecoveryTarget::UnixMs(number) => format!(" to {number}"),
                    });
                    backup.manifest.id + &targets.collect::<String>()
                }
                Ok(None) => "empty".to_owned(),
                Err(failure) => format!("{:?}", failure.error),
            }
        }

        async fn latest(&self) -> String {
            self.outcome(BackupSelector::default()).await
        }

        async fn keep_last_backups(&self) {
            self.keep_last_backups_at(Timestamp::now()).await;
        }

        async fn keep_last_backups_at(&self, now: Timestamp) {
            let retention = Retention { keep_last: Some(1), ..Retention::default() };
            pruning::prune(&self.0, &DecryptionKeys::default(), Scope::All, retention, now).await.unwrap();
        }
    }

    fn of_cluster(id: &str) -> BackupSelector {
        BackupSelector { cluster_id: Some(id.to_owned()), ..BackupSelector::default() }
    }

    fn with_id(id: &str) -> BackupSelector {
        BackupSelector { id: Some(id.to_owned()), ..BackupSelector::default() }
    }

    #[tokio::test]
    async fn latest_state_follows_successive_clusters() {
        let store = Store::new();
        store.backup(0xa, day(0), 5).await;
        assert_eq!(store.latest().await, "a-5");
        store.chunk(0xa, day(1), 5, 9).await;
        assert_eq!(store.latest().await, "a-5 to 9");
        store.chunk(0xb, day(2), BUMP, BUMP).await;
        assert_eq!(store.latest().await, "a-5 to 9", "a heartbeat has no data");
        store.chunk(0xb, day(3), BUMP, BUMP + 1).await;
        assert_eq!(store.latest().await, "ChangesMissing");
        store.backup(0xb, day(4), BUMP + 2).await;
        assert_eq!(store.latest().await, "b-1000000002 to 1000000002");
        assert_eq!(store.outcome(of_cluster("a")).await, "a-5 to 9");
        assert_eq!(store.outcome(with_id("a-5")).await, "a-5 to 9");
    }

    #[tokio::test]
    async fn cluster_id_follows_successors_with_a_backup_but_no_clone() {
        let (store, keys) = (Store::new(), DecryptionKeys::default());
        let follow = async || {
            let selector = StateSelector { backup: of_cluster("a"), latest: true, follows_successors: true };
            selector.choose(&store.0, &keys).await.map(|state| state.unwrap().backup.manifest.cluster_id)
        };
        store.backup(0xa, day(0), 5).await;
        store.backup(0xc, day(1), BUMP).await;
        store.backup(0xa, day(2), 9).await;
        store.chunk(0xb, day(3), BUMP, BUMP + 1).await;
        assert_eq!(follow().await.unwrap(), "a");
        store.backup(0xb, day(4), BUMP + 2).await;
        store.backup(0xc, day(5), BUMP + 7).await;
        assert_eq!(follow().await.unwrap(), "b");
        store.backup(0xd, day(6), 1 + BUMP).await;
        assert_eq!(follow().await.unwrap_err().error, Reason::BackupAmbiguous);
    }

    #[tokio::test]
    async fn overlap_stays_ambiguous_after_retention_has_deleted_its_backups() {
        let store = Store::new();
        store.backup(0xa, day(0), 5).await;
        store.backup(0xc, day(1), BUMP).await;
        store.chunk(0xa, day(2), 5, 9).await;
        store.backup(0xc, day(3), BUMP + 1).await;
        store.keep_last_backups().await;
        let failure = store.choose(BackupSelector::default()).await.err().unwrap();
        assert_eq!(failure.error, Reason::BackupAmbiguous);
        for part in ["bootstrap.auto.clusterId", "select.id", "--timeline a (", "backup c-1000000001"] {
            assert!(failure.message.contains(part), "{}", failure.message);
        }
    }

    #[tokio::test]
    async fn recovered_timeline_needs_no_backup_and_keeps_that_of_its_ancestor() {
        let store = Store::new();
        store.backup(0xa, day(5), 5).await;
        store.chunk(0xa, day(6), 5, 9).await;
        store.backup(0xa, day(7), 9).await;
        store.restored(0xb, 0xa, 7).await;
        assert_eq!(store.latest().await, "a-5 to 7 to 1000000007");
        // Its recorder's clock is days behind.
        store.chunk(0xb, day(0), BUMP + 7, BUMP + 8).await;
        store.restored(0xc, 0xb, BUMP + 8).await;
        store.keep_last_backups().await;
        assert_eq!(store.latest().await, "a-5 to 7 to 1000000008 to 2000000008");
        assert_eq!(store.outcome(with_id("a-5")).await, store.latest().await);
        assert_eq!(store.outcome(with_id("a-9")).await, "a-9 to 9", "no recovery continues it");
        store.backup(0xc, day(8), 2 * BUMP + 9).await;
        store.keep_last_backups_at(Timestamp::now() + jiff::SignedDuration::from_hours(8 * 24)).await;
        assert!(Survey::list(&*store.0, None).await.unwrap().logs.is_empty());
        assert_eq!(store.latest().await, "c-2000000009");
        assert_eq!(store.outcome(with_id("a-5")).await, "BackupMissing");
    }

    #[tokio::test]
    async fn retention_deletes_a_replaced_timeline_after_a_week_unless_it_has_written_again() {
        for is_clone in [false, true] {
            let (store, now) = (Store::new(), Timestamp::now());
            store.backup(0xa, day(0), 5).await;
            store.chunk(0xa, day(1), 5, 9).await;
            store.restored(0xb, 0xa, 9).await;
            store.backup(0xb, now, BUMP + 9).await;
            if is_clone {
                store.chunk(0xa, now, 9, 10).await;
            }
            let in_days = |days: i64| now + jiff::SignedDuration::from_hours(24 * days);
            store.keep_last_backups_at(in_days(6)).await;
            assert!(store.outcome(with_id("a-5")).await.starts_with("a-5 to "));
            store.keep_last_backups_at(in_days(8)).await;
            let logs = Survey::list(&*store.0, None).await.unwrap().logs.len();
            let expected = if is_clone { ("a-5 to 10", 1) } else { ("BackupMissing", 0) };
            assert_eq!((&*store.outcome(with_id("a-5")).await, logs), expected);
        }
    }

    #[tokio::test]
    async fn recovery_neither_replaces_nor_prunes_an_unrelated_cluster() {
        let store = Store::new();
        store.backup(0xa, day(0), 5).await;
        store.backup(0xe, day(0), 3).await;
        store.restored(0xb, 0xa, 5).await;
        store.backup(0xb, day(1), BUMP + 5).await;
        store.keep_last_backups_at(Timestamp::now() + jiff::SignedDuration::from_hours(8 * 24)).await;
        assert_eq!(store.latest().await, "BackupAmbiguous");
        assert_eq!(store.outcome(of_cluster("e")).await, "e-3");
        assert_eq!(store.outcome(with_id("a-5")).await, "BackupMissing");
    }

    #[tokio::test]
    async fn parent_that_still_runs_is_a_second_live_end_until_the_next_recovery() {
        let store = Store::new();
        store.backup(0xa, day(0), 5).await;
        store.restored(0xc, 0xa, 5).await;
        store.chunk(0xa, day(1), 5, 5).await;
        assert_eq!(store.latest().await, "BackupAmbiguous");
        let of_clone = BackupSelector { timeline: "c".parse().ok(), ..BackupSelector::default() };
        assert_eq!(store.outcome(of_clone).await, "a-5 to 5 to 1000000005");
        store.restored(0xb, 0xa, 5).await;
        store.backup(0xb, day(2), BUMP + 6).await;
        assert_eq!(store.latest().await, "b-1000000006");
    }

    #[tokio::test]
    async fn cluster_without_timeline_whose_revision_went_back_is_ambiguous() {
        let store = Store::new();
        store.backup(0xa, day(0), 100).await;
        store.backup(0xa, day(1), 1).await;
        assert_eq!(store.latest().await, "BackupAmbiguous");
    }

    #[tokio::test]
    async fn store_is_empty_only_without_any_trace_of_data() {
        for (object, expected) in [
            ("unrelated/file", "empty"),
            ("changes/a/since/1700000000000", "empty"),
            ("backups/x/one/00000", "BackupMissing"),
            ("backups/x/manifest.json", "BackupDamaged"),
            ("changes/a/unknown", "BackupMissing"),
            (&layout::changes("a", 4, 4, &"0".repeat(64)), "BackupMissing"),
        ] {
            let store = Store::new();
            store.put(object, vec![1]).await;
            assert_eq!(store.latest().await, expected, "{object}");
        }
        for choice in [of_cluster("a"), with_id("a-5")] {
            assert_eq!(Store::new().outcome(choice).await, "BackupMissing");
        }
    }

    #[tokio::test]
    async fn unreadable_backup_blocks_latest_only_if_it_may_be_newer() {
        let store = Store::new();
        store.backup(0xa, day(0), 5).await;
        store.put(&layout::manifest("broken"), vec![1]).await;
        assert_eq!(store.latest().await, "BackupDamaged");
        assert_eq!(store.outcome(with_id("a-5")).await, "a-5");
        let Overview { mut backups, survey, .. } = Overview::read(&store.0, &DecryptionKeys::default()).await.unwrap();
        backups.newest_unreadable = Some(("broken".to_owned(), day(-1)));
        let chosen = &backups.entries[0].manifest;
        let last = Segment::after_backup(chosen, &store.0, &DecryptionKeys::default());
        check_is_newest(&backups, chosen, &last, &survey).await.unwrap();
    }

    #[tokio::test]
    async fn rollback_fails_but_objects_copied_out_of_order_do_not() {
        let store = Store::new();
        store.backup(0xa, day(0), 5).await;
        store.chunk(0xa, day(2), 7, 9).await;
        store.chunk(0xa, day(1), 5, 7).await;
        assert_eq!(store.latest().await, "a-5 to 9");
        store.chunk(0xa, day(3), 7, 8).await;
        assert_eq!(store.latest().await, "ChangesMissing");
    }
}
