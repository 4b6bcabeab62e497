//! The object `changes/TIMELINE/origin`, which links a recovered timeline to the others.
//!
//! The restore can't write it, because its credentials may be read-only, and the new cluster may use another store. So
//! the first `take` or `record` of that cluster does.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use object_store::ObjectStore;
use quorate_format::hex;
use quorate_proto::timeline::{Parent, Timeline};
use serde::{Deserialize, Serialize};

use super::{Overview, TimelineId, tree};
use crate::catalogue::CLOCK_SKEW;
use crate::codec::DecryptionKeys;
use crate::report::{Failure, Reason};
use crate::{layout, manifest, store};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    /// `None` after the restore of a snapshot file.
    pub parent: Option<Fork>,
    /// The revision before the timeline's first write.
    pub first_revision: i64,
    /// When this object was written. Only a restore to a time uses it.
    pub time: Timestamp,
    /// How far the parent and its [relatives](tree::relatives) had got by then. The recovery has replaced those that get no further.
    pub seen: BTreeMap<TimelineId, End>,
}

/// Where a timeline has left its parent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fork {
    pub timeline: TimelineId,
    /// The last revision that both have.
    pub revision: i64,
    /// The backup that a restore has used.
    pub backup: Option<String>,
    /// The last writes that a forced member had.
    pub last_rows: Option<LastRows>,
}

/// The rows of all revisions from `after + 1` to a fork.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRows {
    pub after: i64,
    /// The digest of their values, in hexadecimal.
    pub sha256: String,
}

/// How far a timeline reaches. Its times show that an idle cluster still runs. They are compared only with earlier times
/// of the same timeline, so the clocks of different clusters needn't agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    pub revision: i64,
    pub backup: Option<Timestamp>,
    pub recorded: Option<Timestamp>,
}

impl End {
    pub fn is_beyond(&self, seen: &Self) -> bool {
        // Without the key of encrypted changes, `seen` has the time of their upload instead.
        let recorded = seen.recorded.and_then(|time| time.checked_add(CLOCK_SKEW).ok());
        self.revision > seen.revision || self.backup > seen.backup || self.recorded > recorded
    }
}

impl Origin {
    /// Stores the origin of the timeline `id` if a recovery began it, unless that is done. Returns the stored origin.
    pub async fn announce(
        store: &Arc<dyn ObjectStore>,
        keys: &DecryptionKeys,
        id: &TimelineId,
        record: Option<&Timeline>,
    ) -> Result<Option<Self>, Failure> {
        let recovery = record.and_then(|record| record.recovery.as_ref());
        let Some(recovery) = recovery.filter(|recovery| recovery.cluster_id == id.cluster_id) else { return Ok(None) };
        if let Some(stored) = Self::read(&**store, id).await? {
            return Ok(Some(stored));
        }
        let parent = recovery.parent.clone().map(|parent| Fork::new(parent, id));
        if let Some((fork, recovery)) = parent.as_ref().zip(recovery.of_parent.clone()) {
            let record = Timeline { nonce: fork.timeline.nonce, recovery: Some(*recovery) };
            Box::pin(Self::announce(store, keys, &fork.timeline, Some(&record))).await?;
        }
        let Overview { timelines: mut others, origins, .. } = Overview::read(store, keys).await?;
        others.retain(|other| other.id != *id);
        // The recovery was announced before. This is a copy of its volumes, which may be stale by now.
        if others.iter().any(|other| other.id.is_copy_of(id)) {
            return Ok(None);
        }
        let relatives = parent.iter().flat_map(|fork| tree::relatives(&fork.timeline, &others, &origins));
        let seen = relatives.map(|other| (other.id.clone(), other.end)).collect();
        let mut origin = Self { seen, parent, first_revision: recovery.first_revision, time: Timestamp::now() };
        origin.fork_at_stored_revision();
        let json = serde_json::to_vec_pretty(&origin).map_err(|error| Failure::new(Reason::Other, &error))?;
        match store::put_new(&**store, &name(id), json.into()).await {
            Ok(()) => Ok(Some(origin)),
            // The recorder and a backup start together.
            Err(error) if error.reason() == Reason::BackupExists => Self::read(&**store, id).await,
            Err(error) => Err(Failure::new(error.reason(), &error)),
        }
    }

    /// Adds the recoveries in the `record` of a running cluster that haven't reached the store yet.
    pub fn add_unannounced(origins: &mut BTreeMap<TimelineId, Self>, id: &TimelineId, record: &Timeline) {
        let (mut id, mut next) = (id.clone(), record.recovery.as_ref());
        while let Some(recovery) = next.filter(|recovery| recovery.cluster_id == id.cluster_id)
            && let Some(fork) = recovery.parent.clone().map(|parent| Fork::new(parent, &id))
            && !origins.keys().any(|stored| stored.is_copy_of(&id))
        {
            let (child, first_revision) = (std::mem::replace(&mut id, fork.timeline.clone()), recovery.first_revision);
            origins.insert(
                child,
                Self { parent: Some(fork), first_revision, time: Timestamp::now(), seen: BTreeMap::new() },
            );
            next = recovery.of_parent.as_deref();
        }
    }

    /// Without a bump, the cluster still has its parent's last writes. If the store lacks them, this timeline begins
    /// before them, so that its recorder stores them.
    fn fork_at_stored_revision(&mut self) {
        let Some(fork) = self.parent.as_mut().filter(|fork| fork.revision == self.first_revision) else { return };
        if let Some(stored) = self.seen.get(&fork.timeline).filter(|stored| stored.revision < fork.revision) {
            (fork.revision, self.first_revision) = (stored.revision, stored.revision);
            fork.last_rows = None;
        }
    }

    pub(super) async fn read(store: &dyn ObjectStore, id: &TimelineId) -> Result<Option<Self>, Failure> {
        match store::get(store, &name(id), manifest::BYTES_MAX).await {
            Ok(json) => serde_json::from_slice(&json).map(Some).map_err(|error| Failure {
                error: Reason::BackupDamaged,
                message: format!("{} can't be read ({error}): delete it, or choose a backup with --id", name(id)),
            }),
            Err(error) if error.reason() == Reason::BackupMissing => Ok(None),
            Err(error) => Err(Failure::new(error.reason(), &error)),
        }
    }
}

impl Fork {
    fn new(parent: Parent, child: &TimelineId) -> Self {
        let Parent { cluster_id, nonce, branch, revision, backup, last_rows_sha256, last_rows_after } = parent;
        // A member knows nothing about branches, and a forced recovery keeps the flags of its backups.
        let branch = match cluster_id == child.cluster_id {
            true => child.branch.clone(),
            false => layout::parse_branch(&branch).ok(),
        };
        let backup = Some(backup).filter(|id| !id.is_empty());
        let last_rows =
            (!last_rows_sha256.is_empty()).then(|| LastRows { after: last_rows_after, sha256: hex(&last_rows_sha256) });
        Self { timeline: TimelineId { cluster_id, nonce, branch }, revision, backup, last_rows }
    }
}

fn name(id: &TimelineId) -> String {
    format!("{}/{}", id.prefix(), layout::ORIGIN)
}
