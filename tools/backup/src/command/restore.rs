//! `quorate-backup restore`

use std::fs::File;

use jiff::Timestamp;
use object_store::path::Path as Location;
use object_store::{ObjectStore, ObjectStoreExt};
use quorate_format::bbolt::Reader;
use serde::Serialize;

use crate::catalogue;
use crate::changes::{ChunkStore, ChunkStoreError};
use crate::manifest::Manifest;
use crate::restore::access::{Access, Recording};
use crate::restore::{
    BackupSelector, DataSource, Error, LOST_LEASE_TTL_S, LastVersions, NewMember, Replay, ReplayBase, RestoreOutcome,
    SelectedState, StateSelector, await_recorder, snapshot,
};
use crate::store::ClientError;

/// The operator shows warnings too, so this also names its field.
const USE_LATEST: &str = "--latest (on Kubernetes: select.latest) includes them";

/// Creates a data directory from a backup
#[derive(Clone, Debug, clap::Args)]
pub struct Restore {
    #[command(flatten)]
    pub choice: StateSelector,

    /// With --latest: succeed without a data directory if the store has no backup and no recorded change. Implies
    /// --idempotent
    #[arg(long, requires = "latest", conflicts_with_all = ["at", "at_revision", "snapshot"])]
    pub allow_empty: bool,

    /// With --allow-empty: take a missing directory of a file:// store for an empty store. Only for a volume that is
    /// known to be mounted
    #[arg(long, requires = "allow_empty")]
    pub allow_missing_store: bool,

    /// Restore this object in the store, a file from `etcdctl snapshot save`, instead of a backup
    #[arg(long, value_name = "OBJECT", conflicts_with_all = ["id", "at", "at_revision", "cluster_id", "latest"])]
    pub snapshot: Option<String>,

    #[command(flatten)]
    pub member: NewMember,

    /// Increase the latest revision by this amount, so that clients never see the revision decrease
    #[arg(long, value_name = "REVISIONS", requires = "mark_compacted", value_parser = clap::value_parser!(u64).range(1..))]
    pub bump_revision: Option<u64>,

    /// Bump from the highest revision of the other clusters in the store, if that is higher than the backup's
    #[arg(long, requires = "bump_revision", conflicts_with = "snapshot")]
    pub bump_above_store: bool,

    /// Bump from this revision, if it is higher than the restored data's
    #[arg(long, value_name = "REVISION", requires = "bump_revision")]
    pub bump_above: Option<i64>,

    /// Mark all revisions as compacted, which forces watchers to resync after the restore
    #[arg(long, requires = "bump_revision")]
    pub mark_compacted: bool,
}

/// Result of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreReport {
    /// Name of the backup or of the snapshot file.
    pub id: String,
    /// `None` for a snapshot file, which doesn't contain the cluster ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// ID of the restored cluster, in hexadecimal.
    pub new_cluster_id: String,
    /// Last restored revision, before `bump_revision` was added.
    pub revision: i64,
    /// Time when the last restored change was received. Without changes, the time when the backup was taken, or when
    /// the snapshot file was stored.
    pub time: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bumped_to: Option<i64>,
    pub keys: u64,
    pub database_bytes: u64,
    /// Number of MVCC rows replayed from the change log.
    pub changes: u64,
    /// The point in time reached by a restore with `--at`, `--at-revision` or `--latest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached_time: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl Restore {
    pub fn source(&self, redacted_url: &str) -> DataSource {
        let Self {
            choice,
            snapshot,
            bump_revision,
            member: _,
            mark_compacted: _,
            allow_empty: _,
            allow_missing_store: _,
            bump_above_store: _,
            bump_above: _,
        } = self.clone();
        let StateSelector { backup: BackupSelector { id, cluster_id, at, at_revision }, latest } = choice;
        // A query may contain a token.
        let url = redacted_url.split('?').next().unwrap_or_default().trim_end_matches('/').to_owned();
        let at = at.map(|at| if at.is_now { "now".to_owned() } else { at.time.to_string() });
        DataSource::Store { url, snapshot, id, cluster_id, at, at_revision, latest, bump_revision }
    }

    /// Restores the chosen backup. `fetch` writes the backup's database to the given file, and verifies it against the
    /// manifest.
    ///
    /// Returns `None` if the data directory is already initialized.
    pub async fn run(
        &self,
        source: &DataSource,
        state: &SelectedState,
        store: &dyn ObjectStore,
        chunk_store: ChunkStore,
        fetch: impl AsyncFnOnce(File) -> Result<File, Error>,
    ) -> Result<Option<RestoreReport>, Error> {
        let Some(mut prepared) = self.member.prepare(source)? else { return Ok(None) };
        if prepared.has_peers() && self.choice.backup.at.is_some_and(|at| at.is_now) {
            return Err(Error::AmbiguousNow);
        }
        let (manifest, target) = (&state.backup.manifest, state.target);
        let objects = match target {
            Some(target) => {
                await_recorder(&chunk_store, manifest.revision, target).await;
                chunk_store.objects(manifest.revision, target).await?
            }
            None => Vec::new(),
        };
        // With a compaction, the space for the changes is known only once they have been read.
        let changes = objects.iter().filter(|(name, _)| name.last > manifest.revision && !self.mark_compacted);
        prepared.check_space(manifest.database_bytes, changes.map(|(_, bytes)| bytes).sum())?;

        let snapshot = Reader::new(fetch(snapshot::temporary_file(prepared.path())?).await?)?;
        let base = ReplayBase::from_snapshot(&snapshot)?;
        let Access { buckets, warning } = self.access(state, &chunk_store, &snapshot).await?;
        prepared.replaced = buckets;
        let names: Vec<_> = objects.into_iter().map(|(name, _)| name).collect();
        let start = |target| Replay::start(chunk_store.clone(), names.clone(), chunk_store.cluster_id(), &base, target);
        if let Some(target) = target.filter(|_| self.mark_compacted) {
            prepared.last_versions = Some(LastVersions::find(start(target), base.revision).await?);
        }
        let replay = target.map(start);
        let bump = self.bump(manifest.revision, self.highest_in_store(store, manifest).await);
        let RestoreOutcome { written, cluster_id: new_id, database_bytes, reached, keys_with_assumed_ttl } =
            prepared.restore(snapshot, bump, None, replay).await?;
        let received = reached.and_then(|reached| reached.time());
        let assumed = (keys_with_assumed_ttl > 0).then(|| {
            format!("keys whose lease's TTL wasn't recorded, and is now {LOST_LEASE_TTL_S} s: {keys_with_assumed_ttl}")
        });
        let warnings: Vec<String> = [warning, state.backup.warning.clone(), assumed].into_iter().flatten().collect();
        Ok(Some(RestoreReport {
            id: manifest.id.clone(),
            cluster_id: Some(manifest.cluster_id.clone()),
            new_cluster_id: format!("{new_id:x}"),
            revision: written.latest.max(written.compacted).max(1),
            time: received.filter(|_| written.changes > 0).unwrap_or(manifest.taken),
            bumped_to: written.bumped,
            keys: written.rows,
            database_bytes,
            changes: written.changes,
            reached_time: received,
            warning: (!warnings.is_empty()).then(|| warnings.join("; ")),
        }))
    }

    /// Returns the number of revisions to add to `revision`. An earlier restore may have bumped the one that clients
    /// know, to at most `in_store` or `--bump-above`.
    fn bump(&self, revision: i64, in_store: Option<i64>) -> Option<u64> {
        let lead = in_store.max(self.bump_above).and_then(|known| u64::try_from(known.saturating_sub(revision)).ok());
        Some(self.bump_revision?.saturating_add(lead.unwrap_or(0)))
    }

    /// Returns the highest revision in the backups of other clusters, for `--bump-above-store`.
    async fn highest_in_store(&self, store: &dyn ObjectStore, backup: &Manifest) -> Option<i64> {
        if !self.bump_above_store {
            return None;
        }
        // The credentials may permit no listing.
        let listed = catalogue::list(store, None).await.inspect_err(|error| {
            tracing::warn!(error = error as &dyn std::error::Error, "can't list the other clusters' revisions");
        });
        let all = listed.iter().flat_map(|listed| &listed.entries).map(|entry| &entry.manifest);
        all.filter(|other| other.history() != backup.history()).map(|other| other.revision).max()
    }

    /// Returns the recorded users, roles and policy, and a warning about whatever the restore leaves out.
    async fn access(
        &self,
        state: &SelectedState,
        chunk_store: &ChunkStore,
        snapshot: &Reader,
    ) -> Result<Access, Error> {
        let (backup, is_latest) = (&state.backup.manifest, self.choice.latest);
        match state.target {
            Some(target) => {
                let log = match is_latest {
                    true => state.log,
                    false => chunk_store.log().await?,
                };
                Recording { chunk_store, backup, log, target, is_latest }.access(snapshot).await
            }
            None if is_latest => Ok(Access::default()),
            // The backup alone must be restorable, whatever the state of the change log.
            None => {
                let warning = omitted_changes(chunk_store, backup).await.unwrap_or_else(|error| {
                    tracing::warn!(error = &error as &dyn std::error::Error, "can't list the recorded changes");
                    Some("the store may have recorded changes after this backup, but they can't be listed".to_owned())
                });
                Ok(Access { warning, ..Access::default() })
            }
        }
    }

    /// Restores a snapshot file. Returns `None` if the data directory is already initialized.
    pub async fn run_from_snapshot(
        self,
        source: &DataSource,
        store: &dyn ObjectStore,
        name: &str,
    ) -> Result<Option<RestoreReport>, Error> {
        let Some(prepared) = self.member.prepare(source)? else { return Ok(None) };
        let to_error = |error| Error::File { name: name.to_owned(), source: ClientError(error) };
        let found = store.head(&Location::from(name)).await.map_err(to_error)?;
        prepared.check_space(found.size, 0)?;
        let snapshot = Reader::new(snapshot::download(store, name, prepared.path()).await?)?;
        let bump = self.bump(ReplayBase::from_snapshot(&snapshot)?.revision, None);
        let RestoreOutcome { written, cluster_id: new_id, database_bytes, .. } =
            prepared.restore(snapshot, bump, None, None).await?;
        Ok(Some(RestoreReport {
            id: name.to_owned(),
            cluster_id: None,
            new_cluster_id: format!("{new_id:x}"),
            revision: written.latest.max(written.compacted).max(1),
            time: Timestamp::from_millisecond(found.last_modified.timestamp_millis()).unwrap_or_default(),
            bumped_to: written.bumped,
            keys: written.rows,
            database_bytes,
            changes: 0,
            reached_time: None,
            warning: None,
        }))
    }
}

/// Returns a warning if the store has recorded changes after the backup.
async fn omitted_changes(chunk_store: &ChunkStore, backup: &Manifest) -> Result<Option<String>, ChunkStoreError> {
    let Some(log) = chunk_store.log().await?.filter(|log| log.revision() > backup.revision) else {
        // The first state only shows when the recorder started.
        let names = chunk_store.access_names().await?;
        let has_changed = matches!(names[..], [.., _, last] if last.unix_ms > backup.taken.as_millisecond());
        return Ok(has_changed
            .then(|| format!("later changes of users, roles or the policy are recorded, but left out; {USE_LATEST}")));
    };
    let (count, (_, time)) = (log.revision() - backup.revision, log.last.times(chunk_store).await?);
    let revisions = if count == 1 { "revision" } else { "revisions" };
    Ok(Some(format!(
        "the changes that were recorded after this backup are left out ({count} {revisions}, up to {time:.0}); \
         {USE_LATEST}"
    )))
}
