//! Finds the latest state in a store, for `--latest`.

use std::collections::BTreeMap;
use std::sync::Arc;

use object_store::ObjectStore;

use super::select::{self, BackupSelector, SelectedBackup};
use super::succession::{self, Lifetime};
use crate::catalogue::{self, CLOCK_SKEW, Entry, Listing};
use crate::changes::{ChunkStore, HistoryId, Log, Period, RecoveryTarget, Rollback, Survey};
use crate::codec::DecryptionKeys;
use crate::manifest::Manifest;
use crate::report::{Failure, MESSAGE_CHARS_MAX, Reason};

/// The operator shows these messages too, so they also name its fields.
const CHOOSE_CLUSTER: &str = "choose with --cluster-id or --id (on Kubernetes: bootstrap.auto.clusterId, or select.id)";

/// The flags of `restore` and `verify` that select a state.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct StateSelector {
    #[command(flatten)]
    pub backup: BackupSelector,

    /// Use the latest state in the store: the newest backup, and all recorded changes that continue it
    #[arg(long, conflicts_with_all = ["at", "at_revision"])]
    pub latest: bool,
}

/// A backup, and how far to replay the changes after it.
pub struct SelectedState {
    pub backup: SelectedBackup,
    /// `None` means only the backup.
    pub target: Option<RecoveryTarget>,
    /// The change log, if `--latest` has listed it.
    pub log: Option<Log>,
}

impl StateSelector {
    /// Returns `None` only for `--latest` without `--id` and `--cluster-id`, if the store is certainly empty.
    pub async fn choose(
        &self,
        store: &Arc<dyn ObjectStore>,
        keys: &DecryptionKeys,
    ) -> Result<Option<SelectedState>, Failure> {
        if !self.latest {
            let backup = select::choose(&**store, &self.backup).await?;
            return Ok(Some(SelectedState { backup, target: self.backup.recovery_target(), log: None }));
        }
        let (mut backup, survey) = if self.backup.id.is_some() {
            let backup = select::choose(&**store, &self.backup).await?;
            let survey = Survey::list(&**store, Some(&HistoryId::of(&backup.manifest))).await?;
            (backup, survey)
        } else {
            let listed = catalogue::list(&**store, self.backup.cluster_id.as_deref()).await?;
            let mut survey = Survey::list(&**store, None).await?;
            survey.logs.retain(|history, _| self.backup.cluster_id.as_ref().is_none_or(|id| *id == history.cluster_id));
            if listed.entries.is_empty() {
                without_backup(&self.backup, &listed, &survey).map_or(Ok(()), Err)?;
                return check_is_store(&**store).await.map(|()| None);
            }
            let (entry, warning) = newest_backup(&listed, &lifetimes(store, keys, &listed, &survey).await?)?;
            let warning = match self.backup.cluster_id {
                Some(_) => later_cluster(&catalogue::list(&**store, None).await?, entry).or(warning),
                None => warning,
            };
            (SelectedBackup { manifest: catalogue::read(&**store, &entry.manifest.id).await?, warning }, survey)
        };
        let history = HistoryId::of(&backup.manifest);
        let chunk_store = ChunkStore::for_backup(&backup.manifest, store.clone(), keys.clone());
        let Some(log) = current_log(&chunk_store, &backup.manifest, survey.logs.get(&history).copied()).await? else {
            let target = survey.access.get(&history).map(|_| RecoveryTarget::Revision(backup.manifest.revision));
            return Ok(Some(SelectedState { backup, target, log: None }));
        };
        let revision = log.revision().max(backup.manifest.revision);
        if log.last.name.last > revision {
            let partial = format!("revision {} was recorded only in part, so it is left out", log.last.name.last);
            backup.warning = Some(backup.warning.into_iter().chain([partial]).collect::<Vec<_>>().join("; "));
        }
        Ok(Some(SelectedState { backup, target: Some(RecoveryTarget::Revision(revision)), log: Some(log) }))
    }

    /// Replaces `--cluster-id` by the cluster that has succeeded it, if that has a backup. Otherwise an ID that stays in
    /// a start script or a manifest would select old data in the next disaster.
    pub async fn follow_successors(
        &mut self,
        store: &Arc<dyn ObjectStore>,
        keys: &DecryptionKeys,
    ) -> Result<(), Failure> {
        let Some(id) = self.backup.cluster_id.as_ref().filter(|_| self.backup.id.is_none()) else { return Ok(()) };
        let listed = catalogue::list(&**store, None).await?;
        let all = lifetimes(store, keys, &listed, &Survey::list(&**store, None).await?).await?;
        let has_backup =
            |one: &&Lifetime| listed.entries.iter().any(|entry| HistoryId::of(&entry.manifest) == one.history);
        let named = || all.iter().filter(|one| one.history.cluster_id == *id);
        let is_later = |one: &&Lifetime| named().next().is_some() && named().all(|named| one.succeeds(named));
        let successors: Vec<Lifetime> = all.iter().filter(has_backup).filter(is_later).cloned().collect();
        if !successors.is_empty() {
            self.backup.cluster_id = Some(newest_backup(&listed, &successors)?.0.manifest.cluster_id.clone());
        }
        Ok(())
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

/// Returns a warning if another cluster has a later backup.
fn later_cluster(all: &Listing, chosen: &Entry) -> Option<String> {
    let newest = all.entries.iter().max_by_key(|entry| entry.time)?;
    let Manifest { id, cluster_id, .. } = &newest.manifest;
    (*cluster_id != chosen.manifest.cluster_id).then(|| {
        format!(
            "cluster {cluster_id} has the later backup {id}, which --cluster-id (bootstrap.auto.clusterId) left out"
        )
    })
}

fn choose_state(backup: &Manifest) -> String {
    format!(
        "the latest state can't be restored from backup {}: choose another backup with --id, or instead of --latest an \
         earlier state with --at-revision or --at (on Kubernetes: select.id, select.revision or select.time)",
        backup.id
    )
}

/// Returns why a store without a readable backup doesn't count as empty.
fn without_backup(choice: &BackupSelector, listed: &Listing, survey: &Survey) -> Option<Failure> {
    const OR_ELSE: &str = "to start without that data, delete it or use another prefix";
    let (error, message) = if let Some((id, _)) = &listed.newest_unreadable {
        (Reason::BackupDamaged, format!("backup {id} can't be read, and there is no other; {OR_ELSE}"))
    } else if choice.cluster_id.is_some() {
        return Some(select::missing_error(choice, None));
    } else if let Some(history) = survey.logs.keys().chain(survey.access.keys()).next() {
        (
            Reason::BackupMissing,
            format!("this store has recorded changes in {}, but no backup; {OR_ELSE}", history.prefix()),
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
async fn check_is_store(store: &dyn ObjectStore) -> Result<(), Failure> {
    match catalogue::read(store, "does-not-exist").await {
        Err(catalogue::Error::Missing(_)) => Ok(()),
        Err(error) if error.reason() != Reason::BackupDamaged => Err(error.into()),
        Ok(_) | Err(_) => {
            let message = "the store lists no backup, but returns one that doesn't exist: correct its endpoint";
            Err(Failure { error: Reason::StoreMisconfigured, message: message.to_owned() })
        }
    }
}

async fn lifetimes(
    store: &Arc<dyn ObjectStore>,
    keys: &DecryptionKeys,
    listed: &Listing,
    survey: &Survey,
) -> Result<Vec<Lifetime>, Failure> {
    let mut all: BTreeMap<HistoryId, Lifetime> = BTreeMap::new();
    for Entry { manifest, time, .. } in &listed.entries {
        let history = HistoryId::of(manifest);
        let new = Lifetime::at(history.clone(), *time, manifest.revision);
        all.entry(history).or_insert(new).extend(*time, manifest.revision);
    }
    for (history, log) in &survey.logs {
        // Heartbeats and the first access state show no change that a restore could leave out.
        let has_changes = log.has_rows || survey.access.get(history).is_some_and(|states| *states > 1);
        if !has_changes && !all.contains_key(history) {
            continue;
        }
        let chunk_store = history.chunk_store(store, keys);
        for chunk in [log.first, log.last, log.newest] {
            let (start, end) = chunk.times(&chunk_store).await?;
            let new = Lifetime::at(history.clone(), start, chunk.name.after);
            let lifetime = all.entry(history.clone()).or_insert(new);
            lifetime.extend(start, chunk.name.after);
            lifetime.extend(end, chunk.name.last_complete());
        }
    }
    for (history, lifetime) in &mut all {
        lifetime.start = survey.since.get(history).map_or(lifetime.start, |since| lifetime.start.min(*since));
    }
    Ok(all.into_values().collect())
}

/// Returns the newest backup of the cluster that has replaced all others, and a warning.
fn newest_backup<'a>(listed: &'a Listing, all: &[Lifetime]) -> Result<(&'a Entry, Option<String>), Failure> {
    let newest = select::candidates(&BackupSelector::default(), &listed.entries, jiff::Timestamp::now());
    let backup_of =
        |history: &HistoryId| newest.iter().copied().find(|entry| HistoryId::of(&entry.manifest) == *history);
    let left = succession::unreplaced(all);
    let [chosen] = left[..] else {
        let line = |lifetime: &&Lifetime| {
            let Lifetime { history, start, end, highest_revision, .. } = lifetime;
            let backup = backup_of(history).map_or("none", |entry| &entry.manifest.id);
            format!("{history} ({start:.0} to {end:.0}, revision {highest_revision}, newest backup {backup})")
        };
        let message = format!(
            "{CHOOSE_CLUSTER}, because {} clusters in this store ran at the same time, or a later one has a lower \
             revision",
            left.len()
        );
        return Err(select::ambiguous(message, left.iter().map(line)));
    };
    let Lifetime { history, end, highest_revision, .. } = chosen;
    let Some(entry) = backup_of(history) else {
        let message = format!(
            "the newest data is of {history}, up to revision {highest_revision} at {end:.0}, but it has only recorded \
             changes and no backup that they continue; to restore an earlier cluster, {CHOOSE_CLUSTER}"
        );
        return Err(Failure { error: Reason::ChangesMissing, message });
    };
    if let Some((id, stored)) = &listed.newest_unreadable
        && entry.time.duration_since(*stored) <= CLOCK_SKEW
    {
        let message = format!(
            "backup {id} can't be read, and may be newer than {0}: delete it, or choose with --id {0} (on Kubernetes: \
             select.id)",
            entry.manifest.id
        );
        return Err(Failure { error: Reason::BackupDamaged, message });
    }
    let clone = all.iter().filter(|other| chosen.outlived(other)).max_by_key(|other| other.end);
    let warning = clone.map(|Lifetime { history, start, end, .. }| {
        format!("{history} also wrote to this store from {start:.0} to {end:.0}, and its data was left out")
    });
    Ok((entry, warning))
}

/// Returns the change log without the end that a rollback has abandoned. Fails if `backup` precedes that rollback.
async fn current_log(chunk_store: &ChunkStore, backup: &Manifest, log: Option<Log>) -> Result<Option<Log>, Failure> {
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
    use jiff::{Timestamp, ToSpan};
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::catalogue::Scope;
    use crate::changes::{Chunk, Row, Watermark};
    use crate::codec::Encoding;
    use crate::manifest::Compression;
    use crate::retention::Retention;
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
            let watermarks = vec![Watermark { revision: last, unix_ms: time.as_millisecond() }];
            let chunk_store = ChunkStore::new(self.0.clone(), cluster_id);
            let chunk = Chunk { cluster_id, after, last, watermarks, rows, ..Chunk::default() };
            let (name, bytes) = chunk_store.encode(&chunk).unwrap();
            // The times of objects are compared in milliseconds.
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            chunk_store.write(&name, bytes).await.unwrap();
        }

        async fn put(&self, name: &str, bytes: Vec<u8>) {
            self.0.put(&name.into(), bytes.into()).await.unwrap();
        }

        async fn choose(&self, backup: BackupSelector) -> Result<Option<SelectedState>, Failure> {
            StateSelector { backup, latest: true }.choose(&self.0, &DecryptionKeys::default()).await
        }

        /// Returns the backup and the target, `empty`, or the reason of the failure.
        async fn outcome(&self, backup: BackupSelector) -> String {
            match self.choose(backup).await {
                Ok(Some(SelectedState { backup, target: Some(RecoveryTarget::Revision(revision)), .. })) => {
                    format!("{} to {revision}", backup.manifest.id)
                }
                Ok(Some(state)) => state.backup.manifest.id,
                Ok(None) => "empty".to_owned(),
                Err(failure) => format!("{:?}", failure.error),
            }
        }

        async fn latest(&self) -> String {
            self.outcome(BackupSelector::default()).await
        }

        async fn keep_last_backups(&self) {
            let retention = Retention { keep_last: Some(1), ..Retention::default() };
            catalogue::prune(&*self.0, Scope::All, retention, Timestamp::now()).await.unwrap();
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
            let mut selector = StateSelector { backup: of_cluster("a"), latest: true };
            selector.follow_successors(&store.0, &keys).await.map(|()| selector.backup.cluster_id.unwrap())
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
        for part in ["bootstrap.auto.clusterId", "select.id", "cluster a (", "newest backup c-1000000001"] {
            assert!(failure.message.contains(part), "{}", failure.message);
        }
    }

    #[tokio::test]
    async fn clone_that_is_long_gone_causes_only_warning_also_after_retention() {
        let store = Store::new();
        store.backup(0xa, day(0), 5).await;
        store.backup(0xc, day(1), BUMP).await;
        store.backup(0xa, day(9), 9).await;
        store.keep_last_backups().await;
        let backup = store.choose(BackupSelector::default()).await.unwrap().unwrap().backup;
        assert_eq!(backup.manifest.id, "a-9");
        assert!(backup.warning.unwrap().starts_with("cluster c also wrote"));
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
        let mut listed = catalogue::list(&*store.0, None).await.unwrap();
        listed.newest_unreadable = Some(("broken".to_owned(), day(0).checked_sub(1.hour()).unwrap()));
        let all = [Lifetime::at(HistoryId::of(&listed.entries[0].manifest), day(0), 5)];
        assert_eq!(newest_backup(&listed, &all).unwrap().0.manifest.id, "a-5");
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
