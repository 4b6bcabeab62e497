//! Takes a backup: downloads a member's snapshot, compares its hash with the member's, uploads it, reads it back, and
//! writes the manifest last.

mod error;
mod source;

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use object_store::ObjectStore;
use rand::distr::{Alphanumeric, SampleString};
use tokio_util::sync::CancellationToken;

use crate::etcd::Members;
use crate::manifest::{self, Manifest};
use crate::report::Reason;
use crate::seal::{Keys, Seal};
use crate::{carry, catalogue, layout, store};

pub use error::Error;

/// Timeout for deleting the parts of a failed attempt. Pruning removes any leftovers later.
const CLEARING: Duration = Duration::from_secs(10);

/// Parameters of one backup.
pub struct Order<'a> {
    pub members: &'a Members,
    /// The expected cluster ID. Members of another cluster are rejected.
    pub cluster_id: Option<u64>,
    pub id: &'a str,
    pub series: Option<&'a str>,
    pub branch: Option<&'a str>,
    /// Whether an existing backup with this ID counts as success.
    pub is_idempotent: bool,
    pub allows_no_quorum: bool,
    pub spool: &'a Path,
    pub seal: Seal,
    pub keys: Keys,
}

/// A complete backup.
#[derive(Clone, Debug, PartialEq)]
pub struct Taken {
    pub manifest: Manifest,
    pub origin: Origin,
}

/// Where a backup comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Member,
    MemberWithoutLeader,
    /// Another process had already completed a backup with this ID.
    OtherRun,
}

/// Takes a backup. On failure or cancellation, deletes the uploaded parts, unless the manifest may have been written.
///
/// Concurrent runs with the same ID upload to separate prefixes, and the first manifest wins.
pub async fn take(store: &dyn ObjectStore, order: &Order<'_>, stop: &CancellationToken) -> Result<Taken, Error> {
    match catalogue::read(store, order.id).await {
        Ok(manifest) => return existing(manifest, order, order.cluster_id),
        Err(catalogue::Error::Missing(_)) => {}
        Err(error) => return Err(error.into()),
    }
    let attempt = Alphanumeric.sample_string(&mut rand::rng(), 8);
    // The file name is unique because concurrent runs may share the spool directory.
    let file = order.spool.join(format!("quorate-backup-{attempt}.db"));
    let is_declared = Cell::new(false);
    let done = tokio::select! {
        done = make(store, order, &attempt, &file, &is_declared) => done,
        () = stop.cancelled() => Err(Error::Stopped),
    };
    remove(&file);
    let cleared = async {
        match &done {
            Ok(taken) => catalogue::clear_attempts(store, &taken.manifest).await,
            Err(_) if is_declared.get() => Ok(()),
            Err(_) => catalogue::clear(store, &layout::below(order.id, &attempt)).await,
        }
    };
    match tokio::time::timeout(CLEARING, cleared).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(error = &error as &dyn std::error::Error, "can't delete unfinished parts"),
        Err(_) => tracing::warn!("can't delete unfinished parts: the store is slow"),
    }
    done
}

/// Handles an existing backup with the requested ID: succeeds for an idempotent retry on the same cluster and branch,
/// and fails otherwise.
fn existing(manifest: Manifest, order: &Order<'_>, cluster_id: Option<u64>) -> Result<Taken, Error> {
    let is_same = cluster_id.is_none_or(|id| format!("{id:x}") == manifest.cluster_id)
        && manifest.branch.as_deref() == order.branch;
    match order.is_idempotent && is_same {
        true => Ok(Taken { manifest, origin: Origin::OtherRun }),
        false => Err(Error::Taken { id: manifest.id, cluster_id: manifest.cluster_id, revision: manifest.revision }),
    }
}

async fn make(
    store: &dyn ObjectStore,
    order: &Order<'_>,
    attempt: &str,
    file: &Path,
    is_declared: &Cell<bool>,
) -> Result<Taken, Error> {
    let started = Timestamp::now();
    let snapshot = source::fetch(order, file).await?;
    let arrived = carry::up(store, order.id, attempt, file, &order.seal).await?;
    let mut manifest = Manifest {
        format: manifest::format(order.branch),
        id: order.id.to_owned(),
        cluster_id: format!("{:x}", snapshot.cluster_id),
        member_id: format!("{:x}", snapshot.member_id),
        etcd_version: snapshot.version,
        started,
        taken: snapshot.taken,
        finished: started,
        revision: snapshot.contents.revision,
        compact_revision: snapshot.contents.compact_revision,
        raft_term: snapshot.raft_term,
        keys: snapshot.rows,
        hash: snapshot.hash,
        database_bytes: arrived.database_bytes,
        database_sha256: arrived.database_sha256,
        compression: order.seal.compression,
        encryption: order.seal.encryption(),
        series: order.series.map(str::to_owned),
        branch: order.branch.map(str::to_owned),
        parts: arrived.parts,
    };
    // Read the upload back to verify it.
    if order.seal.recipients.is_empty() || !order.keys.identities.is_empty() {
        carry::down(store, &manifest, &order.keys, io::sink()).await?;
    } else {
        carry::check_parts(store, &manifest).await?;
    }
    manifest.finished = Timestamp::now();
    is_declared.set(true);
    let origin = if snapshot.has_leader { Origin::Member } else { Origin::MemberWithoutLeader };
    match declare(store, &manifest).await? {
        None => Ok(Taken { manifest, origin }),
        Some(first) => {
            is_declared.set(false);
            existing(first, order, Some(snapshot.cluster_id))
        }
    }
}

/// Commits the backup by writing its manifest. If another attempt won the race, returns that attempt's manifest.
async fn declare(store: &dyn ObjectStore, manifest: &Manifest) -> Result<Option<Manifest>, Error> {
    let text = manifest.clone().write().map_err(Error::Manifest)?;
    match store::put_new(store, &layout::manifest(&manifest.id), Bytes::from(text)).await {
        Err(error) if error.reason() == Reason::BackupExists => Ok(Some(catalogue::read(store, &manifest.id).await?)),
        put => Ok(put.map(|()| None)?),
    }
}

fn remove(path: &Path) {
    if let Err(error) = std::fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "can't delete the temporary snapshot file");
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::manifest::Compression;

    async fn arrive(store: &InMemory, attempt: &str) -> Manifest {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), [7; 4096]).unwrap();
        let seal = Seal { compression: Compression::None, recipients: Vec::new() };
        let arrived = carry::up(store, "id", attempt, file.path(), &seal).await.unwrap();
        carry::tests::manifest("id", arrived, &seal)
    }

    #[tokio::test]
    async fn first_manifest_wins_when_two_attempts_share_backup_id() {
        let store = InMemory::new();
        let (slow, quick) = (arrive(&store, "slow").await, arrive(&store, "quick").await);
        assert_eq!(declare(&store, &quick).await.unwrap(), None);
        let counts = declare(&store, &slow).await.unwrap().unwrap();
        assert_eq!(counts, quick);
        catalogue::clear_attempts(&store, &counts).await.unwrap();
        carry::down(&store, &quick, &Keys::default(), io::sink()).await.unwrap();
    }

    fn order<'a>(members: &'a Members, spool: &'a Path) -> Order<'a> {
        let seal = Seal { compression: Compression::None, recipients: Vec::new() };
        Order {
            members,
            cluster_id: Some(7),
            id: "id",
            series: None,
            branch: None,
            is_idempotent: true,
            allows_no_quorum: false,
            spool,
            seal,
            keys: Keys::default(),
        }
    }

    #[tokio::test]
    async fn existing_backup_id_succeeds_only_for_idempotent_retry() {
        let store = InMemory::new();
        let manifest = arrive(&store, "one").await;
        declare(&store, &manifest).await.unwrap();
        let (members, spool) = (Members::default(), tempfile::tempdir().unwrap());
        let same = || Order { cluster_id: Some(0xc1), ..order(&members, spool.path()) };
        let stop = CancellationToken::new();
        assert_eq!(take(&store, &same(), &stop).await.unwrap(), Taken { manifest, origin: Origin::OtherRun });
        for other in [
            Order { is_idempotent: false, ..same() },
            Order { cluster_id: Some(7), ..same() },
            Order { branch: Some("drill"), ..same() },
        ] {
            assert_eq!(take(&store, &other, &stop).await.unwrap_err().reason(), Reason::BackupExists);
        }
    }

    #[tokio::test]
    async fn cancelled_or_failed_backup_keeps_parts_of_other_attempts() {
        let store = InMemory::new();
        // Parts of another attempt, which may still be running.
        arrive(&store, "another").await;
        let (members, spool) = (Members::default(), tempfile::tempdir().unwrap());
        let order = order(&members, spool.path());
        let stop = CancellationToken::new();
        assert_eq!(take(&store, &order, &stop).await.unwrap_err().reason(), Reason::ClusterUnavailable);
        stop.cancel();
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stuck =
            Members { endpoints: vec![format!("http://{}", silent.local_addr().unwrap())], ..Members::default() };
        let order = Order { members: &stuck, ..order };
        assert_eq!(take(&store, &order, &stop).await.unwrap_err().reason(), Reason::Stopped);
        assert!(store.head(&object_store::path::Path::from("backups/id/another/00000")).await.is_ok());
    }
}
