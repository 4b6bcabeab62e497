//! Object storage for the change log.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, path::Path};
use prost::Message;
use sha2::{Digest, Sha256};

use super::survey::CLUSTERS_MAX;
use super::{
    ACCESS_FORMAT, AccessCheck, AccessName, AccessState, Chunk, ChunkError, ChunkName, Period, RecoveryTarget,
    StoredChunk, access,
};
use crate::catalogue::modified;
use crate::codec::{self, DecryptionKeys, Encoding};
use crate::manifest::{BYTES_MAX, Compression, Encryption, Manifest};
use crate::report::{Failure, Reason};
use crate::timeline::TimelineId;
use crate::{encryption, layout, store};

/// Maximum size of a chunk's object. One revision can have more rows than a chunk normally holds.
const CHUNK_BYTES_MAX: u64 = 256 << 20;
/// Maximum number of chunks in one restore. Their names take 48 bytes each. At the operator's shortest
/// interval of half a second, a recorder stores 5 million in a month.
const NAMES_MAX: usize = 6_000_000;
/// Maximum number of concurrent chunk downloads.
const FETCHES_MAX: usize = 3;

#[derive(Debug, thiserror::Error)]
pub enum ChunkStoreError {
    #[error("can't access the store")]
    Store(#[source] store::ClientError),
    #[error("the recorded changes in {name} can't be read")]
    Chunk { name: ChunkName, source: ChunkError },
    #[error("the recorded changes in {0} were modified or corrupted in the store: the checksum is wrong")]
    ChecksumMismatch(ChunkName),
    #[error(
        "the recorded users and roles in {0} were modified or corrupted, or need a newer version of quorate-backup"
    )]
    Access(AccessName),
    #[error("can't encode or decode recorded changes {name}")]
    Codec { name: String, source: codec::Error },
    #[error(
        "the store has more than {NAMES_MAX} objects with changes after this backup: choose a later backup, or an \
         earlier revision"
    )]
    TooMany,
    #[error("the store has the changes of more than {CLUSTERS_MAX} clusters: delete those of old ones")]
    TooManyClusters,
    #[error(transparent)]
    Encryption(#[from] encryption::Error),
}

impl ChunkStoreError {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Store(error) => store::reason(&error.0),
            Self::Encryption(error) => error.reason(),
            Self::Codec { source: codec::Error::KeyMissing | codec::Error::KeyWrong(_), .. } => Reason::KeyMissing,
            Self::Codec { .. } => Reason::BackupDamaged,
            Self::Chunk { .. } | Self::ChecksumMismatch(_) | Self::Access(_) => Reason::BackupDamaged,
            Self::TooMany | Self::TooManyClusters => Reason::Other,
        }
    }
}

impl From<ChunkStoreError> for Failure {
    fn from(error: ChunkStoreError) -> Self {
        Self::new(error.reason(), &error)
    }
}

impl From<object_store::Error> for ChunkStoreError {
    fn from(error: object_store::Error) -> Self {
        Self::Store(error.into())
    }
}

/// Reads and writes one timeline's change log chunks in the object store.
#[derive(Clone)]
pub struct ChunkStore {
    pub(crate) store: Arc<dyn ObjectStore>,
    timeline: TimelineId,
    /// See [`Self::at`]. `None` means the present.
    pub(super) time: Option<Timestamp>,
    encoding: Encoding,
    pub(crate) keys: DecryptionKeys,
    allows_plaintext: bool,
}

impl ChunkStore {
    pub fn new(store: Arc<dyn ObjectStore>, cluster_id: u64) -> Self {
        let encoding = Encoding { compression: Compression::Zstd, recipients: Vec::new() };
        Self {
            store,
            timeline: TimelineId { cluster_id, nonce: 0, branch: None },
            time: None,
            encoding,
            keys: DecryptionKeys::default(),
            allows_plaintext: false,
        }
    }

    /// Opens the change log of a timeline, for reading only.
    pub fn for_timeline(timeline: &TimelineId, store: Arc<dyn ObjectStore>, keys: DecryptionKeys) -> Self {
        Self { timeline: timeline.clone(), keys, ..Self::new(store, timeline.cluster_id) }
    }

    /// Opens the change log that continues a backup, for reading only.
    pub fn for_backup(manifest: &Manifest, store: Arc<dyn ObjectStore>, keys: DecryptionKeys) -> Self {
        Self::for_timeline(&manifest.timeline_id(), store, keys).at(manifest.started)
    }

    /// Selects the history that the cluster had at this time, if it has been rolled back.
    pub fn at(self, time: Timestamp) -> Self {
        Self { time: Some(time), ..self }
    }

    pub fn with_branch(self, branch: Option<String>) -> Self {
        Self { timeline: TimelineId { branch, ..self.timeline }, ..self }
    }

    pub fn with_nonce(self, nonce: u64) -> Self {
        Self { timeline: TimelineId { nonce, ..self.timeline }, ..self }
    }

    /// Sets the recipients for whom new chunks are encrypted, and the keys that decrypt existing chunks.
    pub fn with_encryption(self, recipients: Vec<age::x25519::Recipient>, keys: DecryptionKeys) -> Self {
        Self { encoding: Encoding { recipients, ..self.encoding }, keys, ..self }
    }

    /// Sets whether unencrypted objects may be written beside encrypted ones.
    pub fn allow_plaintext(self, allows_plaintext: bool) -> Self {
        Self { allows_plaintext, ..self }
    }

    /// Must precede the first write. See [`encryption::admit`].
    pub async fn admit(&self) -> Result<(), ChunkStoreError> {
        Ok(encryption::admit(&*self.store, self.encoding.encryption(), self.allows_plaintext).await?)
    }

    async fn check_encryption(&self) -> Result<(), ChunkStoreError> {
        if self.encoding.recipients.is_empty() && !self.allows_plaintext {
            encryption::check_unmarked(&*self.store).await?;
        }
        Ok(())
    }

    pub fn timeline(&self) -> &TimelineId {
        &self.timeline
    }

    pub(super) fn prefix(&self) -> String {
        self.timeline.prefix()
    }

    pub fn path(&self, name: &ChunkName) -> Path {
        Path::from(format!("{}/{name}", self.prefix()))
    }

    pub fn cluster_id(&self) -> u64 {
        self.timeline.cluster_id
    }

    /// Calls `each` with the name and size of every chunk, in any order. A cluster can have millions of them.
    pub async fn for_each(&self, mut each: impl FnMut(ChunkName, u64)) -> Result<(), ChunkStoreError> {
        self.for_each_stored(|chunk, bytes| each(chunk.name, bytes)).await
    }

    pub(super) async fn for_each_stored(&self, mut each: impl FnMut(StoredChunk, u64)) -> Result<(), ChunkStoreError> {
        let mut listed = store::list(&*self.store, self.prefix());
        while let Some(object) = listed.try_next().await? {
            if let Some(name) = object.location.filename().and_then(ChunkName::parse) {
                each(StoredChunk { name, stored: modified(&object).unwrap_or_default() }, object.size);
            }
        }
        Ok(())
    }

    /// Returns the names and sizes of the chunks that may be needed to reach `target` from a backup at `revision`, in
    /// replay order.
    pub async fn objects(
        &self,
        revision: i64,
        target: RecoveryTarget,
    ) -> Result<Vec<(ChunkName, u64)>, ChunkStoreError> {
        self.objects_up_to(NAMES_MAX, revision, target).await
    }

    async fn objects_up_to(
        &self,
        names_max: usize,
        revision: i64,
        target: RecoveryTarget,
    ) -> Result<Vec<(ChunkName, u64)>, ChunkStoreError> {
        let mut objects = Vec::new();
        let mut count = 0;
        self.for_each(|name, bytes| {
            if target.may_need(&name, revision) {
                count += 1;
                if count <= names_max {
                    objects.push((name, bytes));
                }
            }
        })
        .await?;
        if count > names_max {
            return Err(ChunkStoreError::TooMany);
        }
        objects.sort_unstable();
        Ok(objects)
    }

    /// Returns whether the store certainly lacks this object.
    pub async fn is_missing(&self, object: &Path) -> bool {
        matches!(self.store.head(object).await, Err(object_store::Error::NotFound { .. }))
    }

    /// Returns the number of committed backups of all clusters, and the time of the last one. It reads no manifest.
    pub async fn backup_summary(&self) -> Result<(usize, Option<Timestamp>), ChunkStoreError> {
        let (mut listed, mut count, mut last) = (store::list(&*self.store, layout::BACKUPS), 0, None);
        while let Some(object) = listed.try_next().await? {
            if object.location.filename() == Some(layout::MANIFEST) {
                (count, last) = (count + 1, last.max(modified(&object)));
            }
        }
        Ok((count, last))
    }

    /// Returns the revision and the manifest of this timeline's newest backup since its last rollback.
    pub async fn newest_backup(&self) -> Result<Option<(i64, Path)>, ChunkStoreError> {
        let period = self.period().await?;
        let mut listed = store::list(&*self.store, layout::BACKUPS);
        let mut newest = None;
        while let Some(object) = listed.try_next().await? {
            if object.location.filename() != Some(layout::MANIFEST) || object.size > BYTES_MAX {
                continue;
            }
            // [`crate::catalogue::list`] reports unreadable manifests.
            let text = match self.store.get(&object.location).await {
                Err(error) if matches!(store::reason(&error), Reason::BackupDamaged | Reason::BackupMissing) => {
                    continue;
                }
                found => found?.bytes().await?,
            };
            let Ok(manifest) = Manifest::from_json(&text) else { continue };
            if manifest.timeline_id() == self.timeline && period.contains(manifest.started.as_millisecond()) {
                newest = newest.max(Some((manifest.revision, object.location)));
            }
        }
        Ok(newest)
    }

    pub fn encode(&self, chunk: &Chunk) -> Result<(ChunkName, Bytes), ChunkStoreError> {
        let bytes = self.seal(&chunk.encode_to_vec())?;
        Ok((ChunkName::from_chunk(chunk, &Sha256::digest(&bytes).into()), bytes))
    }

    /// Compresses and encrypts an object.
    fn seal(&self, plain: &[u8]) -> Result<Bytes, ChunkStoreError> {
        let encoded = self.encoding.encode(plain, Vec::new());
        let (_, _, bytes) =
            encoded.map_err(|source| ChunkStoreError::Codec { name: "before their upload".to_owned(), source })?;
        Ok(bytes.into())
    }

    fn unseal(&self, name: &dyn Display, bytes: &[u8]) -> Result<Bytes, ChunkStoreError> {
        // Encrypted objects start with age's header.
        let encryption = if bytes.starts_with(b"age-encryption.org/") { Encryption::Age } else { Encryption::None };
        let mut decoded = Vec::new();
        self.keys
            .decode(self.encoding.compression, encryption, bytes, &mut decoded)
            .map_err(|source| ChunkStoreError::Codec { name: name.to_string(), source })?;
        Ok(decoded.into())
    }

    pub async fn write(&self, name: &ChunkName, bytes: Bytes) -> Result<(), ChunkStoreError> {
        self.check_encryption().await?;
        let path = self.path(name);
        match store::put_once(&*self.store, &path, &bytes).await {
            Err(object_store::Error::AlreadyExists { .. }) => Err(ChunkStoreError::ChecksumMismatch(*name)),
            result => Ok(result?),
        }
    }

    pub async fn read(&self, name: &ChunkName) -> Result<Chunk, ChunkStoreError> {
        self.read_object(name).await.map(|(chunk, _)| chunk)
    }

    async fn read_object(&self, name: &ChunkName) -> Result<(Chunk, ObjectMeta), ChunkStoreError> {
        let found = self.store.get(&self.path(name)).await?;
        let object = found.meta.clone();
        if object.size > CHUNK_BYTES_MAX {
            return Err(ChunkStoreError::ChecksumMismatch(*name));
        }
        let bytes = found.bytes().await?;
        if !name.matches_checksum(&Sha256::digest(&bytes).into()) {
            return Err(ChunkStoreError::ChecksumMismatch(*name));
        }
        let chunk = Chunk::parse(self.unseal(name, &bytes)?);
        Ok((chunk.map_err(|source| ChunkStoreError::Chunk { name: *name, source })?, object))
    }

    /// Returns the names of the access states of this [`Self::period`], oldest first.
    pub async fn access_names(&self) -> Result<Vec<AccessName>, ChunkStoreError> {
        access_names(&*self.store, &self.prefix(), self.period().await?).await
    }

    pub async fn write_access(
        &self,
        seen: AccessCheck,
        auth_revision: u64,
        state: &AccessState,
    ) -> Result<(), ChunkStoreError> {
        self.check_encryption().await?;
        let (AccessCheck { fingerprint, revision, unix_ms }, bytes) = (seen, self.seal(&state.encode_to_vec())?);
        let sha256 = access::prefix(&Sha256::digest(&bytes));
        let name = AccessName { unix_ms, revision, auth_revision, fingerprint, sha256 };
        Ok(store::put_once(&*self.store, &access_path(&self.prefix(), &name), &bytes).await?)
    }

    pub async fn read_access(&self, name: &AccessName) -> Result<AccessState, ChunkStoreError> {
        let found = self.store.get(&access_path(&self.prefix(), name)).await?;
        if found.meta.size > CHUNK_BYTES_MAX {
            return Err(ChunkStoreError::Access(*name));
        }
        let bytes = found.bytes().await?;
        if access::prefix(&Sha256::digest(&bytes)) != name.sha256 {
            return Err(ChunkStoreError::Access(*name));
        }
        let state = AccessState::decode(self.unseal(name, &bytes)?).ok();
        state.filter(|state| state.format <= ACCESS_FORMAT).ok_or(ChunkStoreError::Access(*name))
    }

    /// Reads chunks in order, with prefetching. Returns `None` for those outside `period`.
    pub fn read_all(
        self,
        names: Vec<ChunkName>,
        period: Period,
    ) -> impl Stream<Item = Result<Option<(ChunkName, Chunk)>, ChunkStoreError>> + Send {
        let fetches = stream::iter(names).map(move |name| {
            let chunk_store = self.clone();
            async move {
                let (chunk, object) = chunk_store.read_object(&name).await?;
                Ok(period.has_chunk(&chunk, &object).then_some((name, chunk)))
            }
        });
        fetches.buffered(FETCHES_MAX)
    }

    /// Reads a chunk, or returns `None` if it is corrupt or can't be decrypted. The recorder may hold only the public
    /// key, and a corrupt chunk must not stop it.
    pub async fn try_read(&self, name: &ChunkName) -> Result<Option<Chunk>, ChunkStoreError> {
        match self.read(name).await {
            Ok(chunk) => Ok(Some(chunk)),
            Err(
                error @ (ChunkStoreError::Store(_)
                | ChunkStoreError::TooMany
                | ChunkStoreError::TooManyClusters
                | ChunkStoreError::Encryption(_)),
            ) => Err(error),
            Err(
                error @ (ChunkStoreError::Chunk { .. }
                | ChunkStoreError::ChecksumMismatch(_)
                | ChunkStoreError::Access(_)
                | ChunkStoreError::Codec { .. }),
            ) => {
                tracing::warn!(%name, %error, "can't read the newest recorded changes to compare them");
                Ok(None)
            }
        }
    }
}

/// Lists the access states of the change log at `prefix`, oldest first.
pub async fn access_names(
    store: &dyn ObjectStore,
    prefix: &str,
    period: Period,
) -> Result<Vec<AccessName>, ChunkStoreError> {
    let (mut listed, mut names) = (store::list(store, format!("{prefix}/{}", layout::ACCESS)), Vec::new());
    while let Some(object) = listed.try_next().await? {
        if names.len() == NAMES_MAX {
            return Err(ChunkStoreError::TooMany);
        }
        let name = object.location.filename().and_then(AccessName::parse);
        names.extend(name.filter(|name| period.contains_stored(name.unix_ms, &object)));
    }
    names.sort_unstable();
    Ok(names)
}

pub fn access_path(prefix: &str, name: &AccessName) -> Path {
    Path::from(format!("{prefix}/{}/{name}", layout::ACCESS))
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::super::chunk::tests::chunk;
    use super::*;

    async fn chunk_store(chunk: &Chunk) -> (ChunkStore, ChunkName, Bytes) {
        let chunk_store = ChunkStore::new(Arc::new(InMemory::new()), 7);
        let (name, bytes) = chunk_store.encode(chunk).unwrap();
        chunk_store.write(&name, bytes.clone()).await.unwrap();
        (chunk_store, name, bytes)
    }

    #[tokio::test]
    async fn stored_chunk_is_listed_only_for_its_cluster_and_branch() {
        let written = chunk(4, 9);
        let (chunk_store, name, bytes) = chunk_store(&written).await;
        let target = RecoveryTarget::Revision(9);
        assert_eq!(chunk_store.objects(4, target).await.unwrap(), [(name, bytes.len() as u64)]);
        assert_eq!(chunk_store.read(&name).await.unwrap(), written);
        assert!(chunk_store.clone().with_branch(Some("drill".to_owned())).objects(4, target).await.unwrap().is_empty());
        let of_another_cluster = ChunkStore::new(chunk_store.store.clone(), 8);
        assert!(of_another_cluster.objects(4, target).await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn listing_limit_counts_only_chunks_between_backup_and_target() {
        let (chunk_store, _, _) = chunk_store(&chunk(4, 9)).await;
        for (after, last) in [(9, 12), (12, 15), (15, 18)] {
            let (name, bytes) = chunk_store.encode(&chunk(after, last)).unwrap();
            chunk_store.write(&name, bytes).await.unwrap();
        }
        let needed = async |names_max, revision, target| {
            let objects = chunk_store.objects_up_to(names_max, revision, target).await;
            objects.map(|objects| objects.iter().map(|(name, _)| name.after).collect::<Vec<_>>())
        };
        assert_eq!(needed(2, 10, RecoveryTarget::Revision(15)).await.unwrap(), [9, 12]);
        assert_eq!(needed(2, 13, RecoveryTarget::UnixMs(0)).await.unwrap(), [12, 15]);
        assert!(matches!(needed(2, 10, RecoveryTarget::UnixMs(0)).await, Err(ChunkStoreError::TooMany)));
    }

    #[tokio::test]
    async fn flipped_bit_at_any_offset_fails_chunk_checksum() {
        let (chunk_store, name, bytes) = chunk_store(&chunk(4, 9)).await;
        let path = Path::from(format!("{}/{name}", chunk_store.prefix()));
        for at in 0..bytes.len() {
            let mut altered = bytes.to_vec();
            altered[at] ^= 1;
            chunk_store.store.put(&path, altered.into()).await.unwrap();
            assert!(matches!(chunk_store.read(&name).await, Err(ChunkStoreError::ChecksumMismatch(_))), "{at}");
        }
        // `write` neither mistakes the corrupt object for an earlier successful write nor overwrites it.
        assert!(matches!(chunk_store.write(&name, bytes).await, Err(ChunkStoreError::ChecksumMismatch(_))));
        assert_eq!(chunk_store.try_read(&name).await.unwrap(), None);
    }
}
