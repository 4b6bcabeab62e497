//! Takes a backup: downloads a member's snapshot, compares its hash with the member's, uploads it, reads it back, and
//! writes the manifest last.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use jiff::Timestamp;
use object_store::ObjectStore;
use quorate_format::bbolt::Reader;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{HashKvRequest, StatusRequest, StatusResponse};
use rand::distr::{Alphanumeric, SampleString};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::etcd::{self, Members};
use crate::manifest::{Compression, FORMAT, Hash, Manifest};
use crate::report::{Reason, sentence};
use crate::restore::{self, snapshot};
use crate::seal::{Keys, Seal};
use crate::{carry, catalogue, contents, layout, store};

/// Maximum number of attempts with each member. A member can stop, or compact the revision that it has just sent.
const TRIES: usize = 3;
const QUESTION: Duration = Duration::from_secs(10);
/// Time during which a new pod retries if no member can be reached. A NetworkPolicy may admit the pod only a moment
/// after it has started.
const ADMISSION: Duration = Duration::from_secs(10);
const ADMISSION_STEP: Duration = Duration::from_millis(500);
/// Time limit for deleting the parts of a failed attempt. Pruning deletes what remains.
const CLEARING: Duration = Duration::from_secs(10);
/// Name of the snapshot's file in the spool folder.
const SNAPSHOT: &str = "snapshot.db";
/// Time limit for a hash. The member reads all its keys for it.
const HASHING: Duration = Duration::from_secs(600);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("can't get a snapshot from any member: {0}")]
    Unavailable(String),
    #[error("the endpoints belong to cluster {found:x}, not to {wanted:x}")]
    WrongCluster { wanted: u64, found: u64 },
    #[error(
        "the snapshot of {endpoint} has hash {own} at revision {revision}, and the member says {said}: one of them is damaged"
    )]
    Mismatch { endpoint: String, revision: i64, own: u32, said: u32 },
    #[error(
        "{endpoint} has compacted revision {revision} before its snapshot could be checked: try again, or compact less \
         often"
    )]
    Compacted { endpoint: String, revision: i64 },
    #[error(
        "{endpoint} can't return a comparable hash, because its snapshot ends exactly at the compacted revision \
         {revision}, and more was written since: try again"
    )]
    Moved { endpoint: String, revision: i64 },
    #[error("{endpoint} can't return the hash of its keys: {}", status.message())]
    Hash { endpoint: String, status: Box<tonic::Status> },
    #[error("{} can't be used", path.display())]
    Spool { path: PathBuf, source: io::Error },
    #[error(
        "backup {id} exists already, and belongs to cluster {cluster_id}: use another id, or a separate prefix for \
         each cluster"
    )]
    Taken { id: String, cluster_id: String },
    #[error("stopped by a signal")]
    Stopped,
    #[error("the manifest can't be written")]
    Manifest(#[source] serde_json::Error),
    #[error(transparent)]
    Contents(#[from] contents::Error),
    #[error(transparent)]
    Snapshot(#[from] restore::Error),
    #[error(transparent)]
    Etcd(#[from] etcd::Error),
    #[error(transparent)]
    Carry(#[from] carry::Error),
    #[error(transparent)]
    Catalogue(#[from] catalogue::Error),
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("an internal task ended unexpectedly")]
    GivenUp,
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Unavailable(_) | Self::Compacted { .. } | Self::Moved { .. } | Self::Hash { .. } => {
                Reason::ClusterUnavailable
            }
            Self::WrongCluster { .. } => Reason::WrongCluster,
            Self::Mismatch { .. } | Self::Contents(_) => Reason::HashMismatch,
            Self::Spool { source, .. } if source.kind() == io::ErrorKind::StorageFull => Reason::NoSpace,
            Self::Taken { .. } => Reason::BackupExists,
            Self::Stopped => Reason::Stopped,
            Self::Snapshot(error) => error.reason(),
            Self::Etcd(etcd::Error::Connect { .. }) => Reason::ClusterUnavailable,
            Self::Etcd(_) => Reason::InvalidArguments,
            Self::Carry(error) => error.reason(),
            Self::Catalogue(error) => error.reason(),
            Self::Store(error) => error.reason(),
            Self::Spool { .. } | Self::Manifest(_) | Self::GivenUp => Reason::Other,
        }
    }
}

/// The cluster to back up, and how to do it.
pub struct Order<'a> {
    pub members: &'a Members,
    pub cluster_id: u64,
    pub id: &'a str,
    pub series: Option<&'a str>,
    pub spool: &'a Path,
    pub seal: Seal,
    pub keys: Keys,
}

/// A snapshot in the spool folder, whose hash is the same as the member's.
struct Snapshot {
    member_id: u64,
    version: String,
    raft_term: u64,
    taken: Timestamp,
    contents: contents::Contents,
    hash: Hash,
    rows: u64,
}

/// Takes a backup. If it fails or `stop` is cancelled, deletes the parts that it has written, unless the manifest may
/// have been written.
///
/// Two runs with the same id write to separate folders. Both return the manifest that was written first.
pub async fn take(store: &dyn ObjectStore, order: &Order<'_>, stop: &CancellationToken) -> Result<Manifest, Error> {
    match catalogue::read(store, order.id).await {
        // An earlier run has finished, but its result was lost.
        Ok(manifest) => return of_cluster(manifest, &format!("{:x}", order.cluster_id)),
        Err(catalogue::Error::Missing(_)) => {}
        Err(error) => return Err(error.into()),
    }
    let attempt = Alphanumeric.sample_string(&mut rand::rng(), 8);
    let is_declared = Cell::new(false);
    let done = tokio::select! {
        done = make(store, order, &attempt, &is_declared) => done,
        () = stop.cancelled() => Err(Error::Stopped),
    };
    remove(&order.spool.join(SNAPSHOT));
    let cleared = async {
        match &done {
            Ok(manifest) => catalogue::clear_attempts(store, manifest).await,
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

fn of_cluster(found: Manifest, cluster_id: &str) -> Result<Manifest, Error> {
    let is_same = found.cluster_id == cluster_id;
    if is_same { Ok(found) } else { Err(Error::Taken { id: found.id, cluster_id: found.cluster_id }) }
}

async fn make(
    store: &dyn ObjectStore,
    order: &Order<'_>,
    attempt: &str,
    is_declared: &Cell<bool>,
) -> Result<Manifest, Error> {
    let started = Timestamp::now();
    let snapshot = fetch(order).await?;
    let arrived = carry::up(store, order.id, attempt, &order.spool.join(SNAPSHOT), &order.seal).await?;
    let mut manifest = Manifest {
        format: FORMAT,
        id: order.id.to_owned(),
        cluster_id: format!("{:x}", order.cluster_id),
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
        parts: arrived.parts,
    };
    // Compares what the store returns with what was uploaded.
    if order.seal.recipients.is_empty() || !order.keys.identities.is_empty() {
        carry::down(store, &manifest, &order.keys, io::sink()).await?;
    } else {
        carry::check_parts(store, &manifest).await?;
    }
    manifest.finished = Timestamp::now();
    is_declared.set(true);
    declare(store, manifest).await
}

/// Writes the manifest, which completes the backup. If the store already has a manifest with this id, returns that one.
async fn declare(store: &dyn ObjectStore, manifest: Manifest) -> Result<Manifest, Error> {
    let text = manifest.clone().write().map_err(Error::Manifest)?;
    match store::put_new(store, &layout::manifest(&manifest.id), Bytes::from(text)).await {
        Err(error) if error.reason() == Reason::BackupExists => {
            of_cluster(catalogue::read(store, &manifest.id).await?, &manifest.cluster_id)
        }
        put => Ok(put.map(|()| manifest)?),
    }
}

/// Downloads a snapshot from the first member that provides one.
async fn fetch(order: &Order<'_>) -> Result<Snapshot, Error> {
    let mut last = Error::Unavailable("no endpoint was given".to_owned());
    let begun = Instant::now();
    let may_be_admitted = || !order.members.endpoints.is_empty() && begun.elapsed() < ADMISSION;
    for _ in 0..TRIES {
        let candidates = loop {
            match candidates(order).await {
                Err(Error::Unavailable(_)) if may_be_admitted() => tokio::time::sleep(ADMISSION_STEP).await,
                found => break found?,
            }
        };
        for (endpoint, channel, status) in candidates {
            match fetch_from(order, &endpoint, channel, &status).await {
                Ok(snapshot) => return Ok(snapshot),
                // Another member's snapshot may be good, but the damage to this one must be reported.
                Err(error @ (Error::Mismatch { .. } | Error::Spool { .. })) => return Err(error),
                Err(error) if error.reason() == Reason::NoSpace => return Err(error),
                Err(error) => {
                    tracing::warn!(endpoint, error = &error as &dyn std::error::Error, "no snapshot from this member");
                    last = error;
                }
            }
        }
    }
    Err(last)
}

/// Returns the reachable members of the cluster. Followers come first, because the leader has more work.
async fn candidates(order: &Order<'_>) -> Result<Vec<(String, Channel, StatusResponse)>, Error> {
    let mut found = Vec::new();
    let mut silent = Vec::new();
    for endpoint in &order.members.endpoints {
        let asked = async {
            let channel = order.members.connect(endpoint).await.map_err(|error| sentence(&error))?;
            let asked = MaintenanceClient::new(channel.clone()).status(StatusRequest {}).await;
            Ok::<_, String>((channel, asked.map_err(|status| status.message().to_owned())?.into_inner()))
        };
        match tokio::time::timeout(QUESTION, asked).await {
            Ok(Ok((channel, status))) => found.push((endpoint.clone(), channel, status)),
            Ok(Err(why)) => silent.push(format!("{endpoint}: {why}")),
            Err(_) => silent.push(format!("{endpoint}: it doesn't answer")),
        }
    }
    let id = |status: &StatusResponse| status.header.as_ref().map_or(0, |header| header.cluster_id);
    if let Some((_, _, other)) = found.iter().find(|(_, _, status)| id(status) != order.cluster_id) {
        return Err(Error::WrongCluster { wanted: order.cluster_id, found: id(other) });
    }
    let newest = found.iter().map(|(_, _, status)| status.raft_applied_index).max().unwrap_or_default();
    // A member that lags, or has no leader, would provide an old snapshot.
    found.retain(|(_, _, status)| status.leader != 0 && status.raft_applied_index.saturating_add(10_000) >= newest);
    if found.is_empty() {
        return Err(Error::Unavailable(if silent.is_empty() {
            "there is no leader".to_owned()
        } else {
            silent.join("; ")
        }));
    }
    let own = |status: &StatusResponse| status.header.as_ref().map_or(0, |header| header.member_id);
    found.sort_by_key(|(_, _, status)| (own(status) == status.leader, status.is_learner));
    Ok(found)
}

async fn fetch_from(
    order: &Order<'_>,
    endpoint: &str,
    channel: Channel,
    status: &StatusResponse,
) -> Result<Snapshot, Error> {
    let spool = |source| Error::Spool { path: order.spool.to_owned(), source };
    let path = order.spool.join(SNAPSHOT);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(spool(error)),
        _ => {}
    }
    snapshot::fetch(channel.clone(), &path).await?;
    let taken = Timestamp::now();
    let reader = Reader::open(&path).map_err(contents::Error::from)?;
    let contents = contents::of(&reader).map_err(contents::Error::from)?;
    let hash = comparable(endpoint, channel, contents).await?;
    let (own, rows) =
        tokio::task::spawn_blocking(move || contents::hash(&reader, hash.revision, hash.compact_revision))
            .await
            .map_err(|_| Error::GivenUp)??;
    if own != hash.hash {
        let (endpoint, revision) = (endpoint.to_owned(), hash.revision);
        return Err(Error::Mismatch { endpoint, revision, own, said: hash.hash });
    }
    let member_id = status.header.as_ref().map_or(0, |header| header.member_id);
    let (version, raft_term) = (status.version.clone(), status.raft_term);
    Ok(Snapshot { member_id, version, raft_term, taken, contents, hash, rows })
}

/// Returns the member's hash at the snapshot's revision.
///
/// At exactly the revision of its last compaction, etcd returns a cached hash that includes rows removed since. It also
/// returns the previous compaction's revision, which is how this case is detected. A request without a revision makes
/// etcd compute a new hash.
async fn comparable(endpoint: &str, channel: Channel, contents: contents::Contents) -> Result<Hash, Error> {
    let contents::Contents { revision, compact_revision } = contents;
    let hash = member_hash(endpoint, channel.clone(), revision).await?;
    if hash.compact_revision >= compact_revision {
        return Ok(hash);
    }
    let hash = member_hash(endpoint, channel, 0).await?;
    match hash.revision == revision && hash.compact_revision >= compact_revision {
        true => Ok(hash),
        false => Err(Error::Moved { endpoint: endpoint.to_owned(), revision }),
    }
}

/// Requests the hash at `revision`, or at the member's newest revision if it is 0.
async fn member_hash(endpoint: &str, channel: Channel, revision: i64) -> Result<Hash, Error> {
    let failed = |status| Error::Hash { endpoint: endpoint.to_owned(), status: Box::new(status) };
    let mut request = tonic::Request::new(HashKvRequest { revision });
    request.set_timeout(HASHING);
    match MaintenanceClient::new(channel).hash_kv(request).await {
        Ok(answer) => {
            let answer = answer.into_inner();
            // etcd returns 0 if the store has only its first revision.
            let compact_revision = if answer.compact_revision > 0 { answer.compact_revision } else { -1 };
            let newest = answer.header.map_or(0, |header| header.revision);
            let revision = match (revision, answer.hash_revision) {
                // etcd 3.4 doesn't return the revision.
                (0, 0) => newest,
                (0, said) => said,
                (asked, _) => asked,
            };
            Ok(Hash { hash: answer.hash, revision, compact_revision })
        }
        Err(status) if status.message().contains("compacted") => {
            Err(Error::Compacted { endpoint: endpoint.to_owned(), revision })
        }
        Err(status) => Err(failed(status)),
    }
}

fn remove(path: &Path) {
    if let Err(error) = std::fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "can't delete the temporary snapshot file");
    }
}

/// Parses the value of `--compression`.
pub fn compression(text: &str) -> Result<Compression, String> {
    match text {
        "zstd" => Ok(Compression::Zstd),
        "none" => Ok(Compression::None),
        _ => Err("use zstd or none".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;

    async fn arrive(store: &InMemory, attempt: &str) -> Manifest {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), [7; 4096]).unwrap();
        let seal = Seal { compression: Compression::None, recipients: Vec::new() };
        let arrived = carry::up(store, "id", attempt, file.path(), &seal).await.unwrap();
        carry::tests::manifest("id", arrived, &seal)
    }

    #[tokio::test]
    async fn if_two_attempts_have_one_id_the_first_manifest_counts_for_both() {
        let store = InMemory::new();
        let (slow, quick) = (arrive(&store, "slow").await, arrive(&store, "quick").await);
        assert_eq!(declare(&store, quick.clone()).await.unwrap(), quick);
        let counts = declare(&store, slow).await.unwrap();
        assert_eq!(counts, quick);
        catalogue::clear_attempts(&store, &counts).await.unwrap();
        carry::down(&store, &quick, &Keys::default(), io::sink()).await.unwrap();
    }

    fn order<'a>(members: &'a Members, spool: &'a Path) -> Order<'a> {
        let seal = Seal { compression: Compression::None, recipients: Vec::new() };
        Order { members, cluster_id: 7, id: "id", series: None, spool, seal, keys: Keys::default() }
    }

    #[tokio::test]
    async fn an_existing_backup_is_not_taken_again() {
        let store = InMemory::new();
        let manifest = declare(&store, arrive(&store, "one").await).await.unwrap();
        let (members, spool) = (Members::default(), tempfile::tempdir().unwrap());
        let same = Order { cluster_id: 0xc1, ..order(&members, spool.path()) };
        assert_eq!(take(&store, &same, &CancellationToken::new()).await.unwrap(), manifest);
        // A backup of another cluster is refused, although it has the same id.
        let other = order(&members, spool.path());
        let refused = take(&store, &other, &CancellationToken::new()).await.unwrap_err();
        assert_eq!(refused.reason(), Reason::BackupExists, "{refused}");
    }

    #[tokio::test]
    async fn a_backup_that_is_stopped_or_finds_no_member_leaves_no_files() {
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
