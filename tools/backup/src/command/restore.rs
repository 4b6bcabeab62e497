//! `quorate-backup restore`

use std::sync::Arc;

use jiff::Timestamp;
use object_store::path::Path as Location;
use object_store::{ObjectStore, ObjectStoreExt};
use quorate_format::bbolt::Reader;
use quorate_proto::timeline::{Parent, Recovery, Timeline};
use serde::Serialize;

use crate::changes::{ChunkStore, ChunkStoreError};
use crate::codec::DecryptionKeys;
use crate::manifest::Manifest;
use crate::report::Failure;
use crate::restore::access::Access;
use crate::restore::{
    BackupSelector, DataSource, Error, LOST_LEASE_TTL_S, LastVersions, ListedChanges, NewMember, ReplayBase,
    RestoreOutcome, SelectedState, StateSelector, snapshot,
};
use crate::store::ClientError;
use crate::timeline::{Overview, TimelineId};
use crate::transfer;

/// The operator shows warnings too, so this also names its field.
const USE_LATEST: &str = "--latest (on Kubernetes: select.latest) includes them";

/// Creates a data directory from a backup
#[derive(Clone, Debug, clap::Args)]
pub struct Restore {
    #[command(flatten)]
    pub choice: StateSelector,

    /// Succeed without a data directory if the store has no backup and no recorded change. Implies --idempotent
    #[arg(long, conflicts_with_all = ["at", "at_revision", "snapshot"])]
    pub allow_empty: bool,

    /// With --allow-empty: take a missing directory of a file:// store for an empty store. Only for a volume that is
    /// known to be mounted
    #[arg(long, requires = "allow_empty")]
    pub allow_missing_store: bool,

    /// Restore this object in the store, a file from `etcdctl snapshot save`, instead of a backup
    #[arg(long, value_name = "OBJECT", conflicts_with_all = ["id", "at", "at_revision", "cluster_id", "timeline", "latest"])]
    pub snapshot: Option<String>,

    #[command(flatten)]
    pub member: NewMember,

    /// Raise the revision by this much, and compact there, so that clients list their keys again; 0 keeps the revision
    /// and its history. Default: 1000000000, or a multiple if the store has higher revisions
    #[arg(long, value_name = "REVISIONS")]
    pub bump_revision: Option<u64>,

    /// Bump from this revision, if it is higher than the restored data's
    #[arg(long, value_name = "REVISION")]
    pub bump_above: Option<i64>,

    /// Every bump does what these flags of release 0.2.0 asked for.
    #[arg(long, hide = true)]
    bump_above_store: bool,
    #[arg(long, hide = true)]
    mark_compacted: bool,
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
    /// The point in time reached by a restore with recorded changes.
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
        let StateSelector { backup: BackupSelector { id, cluster_id, timeline, at, at_revision }, latest, .. } = choice;
        // A query may contain a token.
        let url = redacted_url.split('?').next().unwrap_or_default().trim_end_matches('/').to_owned();
        let at = at.map(|at| if at.is_now { "now".to_owned() } else { at.time.to_string() });
        DataSource::Store { url, snapshot, id, cluster_id, timeline, at, at_revision, latest, bump_revision }
    }

    /// Restores the chosen state. Returns `None` if the data directory is already initialized.
    pub async fn run(
        &self,
        source: &DataSource,
        state: &SelectedState,
        store: &Arc<dyn ObjectStore>,
        keys: &DecryptionKeys,
    ) -> Result<Option<RestoreReport>, Error> {
        let Some(mut prepared) = self.member.prepare(source)? else { return Ok(None) };
        let (manifest, changes) = (&state.backup.manifest, ListedChanges::list(&state.segments).await?);
        // With a compaction, the space for the changes is known only once they have been read.
        let compacts = self.bump_revision != Some(0);
        prepared.check_space(manifest.database_bytes, if compacts { 0 } else { changes.stored_bytes })?;

        let file = snapshot::temporary_file(prepared.path())?;
        let snapshot = Reader::new(transfer::download(&**store, manifest, keys, file).await?)?;
        let base = ReplayBase::from_snapshot(&snapshot)?;
        let Access { buckets, warning } = match state.segments.is_empty() && !self.choice.latest {
            true => backup_only(&ChunkStore::for_backup(manifest, store.clone(), keys.clone()), manifest).await,
            false => state.access(&snapshot).await?,
        };
        prepared.replaced = buckets;
        let revision = match changes.replay(Some(&snapshot))? {
            Some(replay) if compacts => {
                prepared.last_versions.insert(LastVersions::find(replay, base.revision).await?).reached
            }
            Some(replay) => replay.dry_run().await?.revision,
            None => base.revision,
        };
        let highest = match state.highest_revision {
            None if compacts => highest_in_store(store, keys).await,
            known => known,
        };
        let bumped_to = self.bumped(revision, highest)?;
        let TimelineId { cluster_id, nonce, branch } = state.timeline();
        let (branch, backup) = (branch.unwrap_or_default(), manifest.id.clone());
        let parent = Some(Parent { cluster_id, nonce, branch, revision, backup, ..Parent::default() });
        let recovery = Recovery { first_revision: bumped_to.unwrap_or(revision), parent, ..Recovery::default() };
        prepared.begin_timeline(&snapshot, &manifest.database_sha256, recovery)?;
        let replay = changes.replay(Some(&snapshot))?;
        let RestoreOutcome { written, cluster_id: new_id, database_bytes, reached, keys_with_assumed_ttl } =
            prepared.restore(snapshot, bumped_to.or(state.last_bump()), None, replay).await?;
        let received = reached.and_then(|reached| reached.time());
        let assumed = (keys_with_assumed_ttl > 0).then(|| {
            format!("keys whose lease's TTL wasn't recorded, and is now {LOST_LEASE_TTL_S} s: {keys_with_assumed_ttl}")
        });
        let warnings: Vec<String> = [warning, state.backup.warning.clone(), assumed].into_iter().flatten().collect();
        Ok(Some(RestoreReport {
            id: manifest.id.clone(),
            cluster_id: Some(format!("{cluster_id:x}")),
            new_cluster_id: format!("{new_id:x}"),
            revision,
            time: received.filter(|_| written.changes > 0).unwrap_or(manifest.taken),
            bumped_to,
            keys: written.rows,
            database_bytes,
            changes: written.changes,
            reached_time: received,
            warning: (!warnings.is_empty()).then(|| warnings.join("; ")),
        }))
    }

    /// Returns the revision at which data that ends at `revision` continues, or `None` if it isn't bumped.
    ///
    /// Clients may have seen more than `highest`, the store's last revision, so it stays half a bump above that. Only
    /// whole bumps are added, so that each member gets the same result although a recorder still runs.
    fn bumped(&self, revision: i64, highest: Option<i64>) -> Result<Option<i64>, Error> {
        let amount @ 1.. = self.bump_revision.unwrap_or(Timeline::BUMP.cast_unsigned()) else { return Ok(None) };
        let base = revision.max(self.bump_above.unwrap_or(0));
        let lead = highest.map_or(0, |highest| highest.saturating_sub(base).max(0).cast_unsigned());
        let total = lead.saturating_add(amount / 2).div_ceil(amount).max(1).checked_mul(amount);
        let overflow = quorate_restore::Error::BumpOverflow { amount, latest: base };
        Ok(Some(total.and_then(|total| base.checked_add_unsigned(total)).ok_or(overflow)?))
    }

    /// Restores a snapshot file. Returns `None` if the data directory is already initialized.
    pub async fn run_from_snapshot(
        self,
        source: &DataSource,
        store: &Arc<dyn ObjectStore>,
        keys: &DecryptionKeys,
        name: &str,
    ) -> Result<Option<RestoreReport>, Error> {
        let Some(mut prepared) = self.member.prepare(source)? else { return Ok(None) };
        let to_error = |error| Error::File { name: name.to_owned(), source: ClientError(error) };
        let found = store.head(&Location::from(name)).await.map_err(to_error)?;
        prepared.check_space(found.size, 0)?;
        let snapshot = Reader::new(snapshot::download(&**store, name, prepared.path()).await?)?;
        let revision = ReplayBase::from_snapshot(&snapshot)?.revision;
        let bumped_to = self.bumped(revision, highest_in_store(store, keys).await)?;
        let recovery = Recovery { first_revision: bumped_to.unwrap_or(revision), ..Recovery::default() };
        prepared.begin_timeline(&snapshot, name, recovery)?;
        let RestoreOutcome { written, cluster_id: new_id, database_bytes, .. } =
            prepared.restore(snapshot, bumped_to, None, None).await?;
        Ok(Some(RestoreReport {
            id: name.to_owned(),
            cluster_id: None,
            new_cluster_id: format!("{new_id:x}"),
            revision,
            time: Timestamp::from_millisecond(found.last_modified.timestamp_millis()).unwrap_or_default(),
            bumped_to,
            keys: written.rows,
            database_bytes,
            changes: 0,
            reached_time: None,
            warning: None,
        }))
    }
}

/// Returns `None` if the store can't be listed. A named backup must be restorable even then.
async fn highest_in_store(store: &Arc<dyn ObjectStore>, keys: &DecryptionKeys) -> Option<i64> {
    let overview = Overview::read(store, keys).await;
    let warn = |failure: &Failure| tracing::warn!(error = failure.message, "can't list the revisions in the store");
    overview.inspect_err(warn).ok().map(|overview| overview.highest_revision())
}

/// Keeps the backup's users, roles and policy, and warns of the recorded changes that are left out.
async fn backup_only(chunk_store: &ChunkStore, backup: &Manifest) -> Access {
    let warning = omitted_changes(chunk_store, backup).await.unwrap_or_else(|error| {
        tracing::warn!(error = &error as &dyn std::error::Error, "can't list the recorded changes");
        Some("the store may have recorded changes after this backup, but they can't be listed".to_owned())
    });
    Access { warning, ..Access::default() }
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
