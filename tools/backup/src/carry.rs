//! Transfers a snapshot to and from the object store as a sequence of checksummed parts.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use object_store::ObjectStore;
use quorate_format::hex;
use sha2::{Digest, Sha256};

use crate::manifest::{Manifest, Part};
use crate::progress::Progress;
use crate::report::Reason;
use crate::seal::{self, Keys, PartReader, Seal};
use crate::{layout, store};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("the backup can't be stored or read")]
    Seal(#[from] seal::Error),
    #[error("the snapshot can't be read")]
    Read(#[source] std::io::Error),
    #[error("part {name} of backup {id} was modified or corrupted in the store: its size or checksum is wrong")]
    Altered { id: String, name: String },
    #[error("part {name} of backup {id} is missing in the store")]
    Gone { id: String, name: String },
    #[error("backup {id} is corrupt: its parts don't add up to the database that its manifest describes")]
    Another { id: String },
    #[error("an internal task failed unexpectedly")]
    GivenUp,
}

impl Error {
    pub fn reason(&self) -> Reason {
        let is_full = |error: &std::io::Error| error.kind() == std::io::ErrorKind::StorageFull;
        match self {
            Self::Store(error) => error.reason(),
            Self::Seal(seal::Error::KeyMissing | seal::Error::KeyWrong(_)) => Reason::KeyMissing,
            Self::Seal(seal::Error::Identity { .. } | seal::Error::IdentityFile(_) | seal::Error::Recipient { .. }) => {
                Reason::InvalidArguments
            }
            Self::Seal(seal::Error::Write(error)) | Self::Read(error) if is_full(error) => Reason::NoSpace,
            Self::Seal(seal::Error::Read(_)) => Reason::BackupDamaged,
            Self::Altered { .. } | Self::Gone { .. } | Self::Another { .. } => Reason::BackupDamaged,
            Self::Seal(_) | Self::Read(_) | Self::GivenUp => Reason::Other,
        }
    }
}

/// Result of [`up`].
pub struct Arrived {
    pub parts: Vec<Part>,
    pub database_bytes: u64,
    pub database_sha256: String,
}

/// Compresses and encrypts `file`, and uploads it in parts under the prefix `attempt` of backup `id`.
pub async fn up(store: &dyn ObjectStore, id: &str, attempt: &str, file: &Path, seal: &Seal) -> Result<Arrived, Error> {
    let file = File::open(file).map_err(Error::Read)?;
    let (writer, mut receiver) = seal::parts();
    let seal = seal.clone();
    let sealing = tokio::task::spawn_blocking(move || {
        let (bytes, sha256, writer) = seal.seal(file, writer)?;
        writer.finish().map_err(seal::Error::Write)?;
        Ok::<_, seal::Error>((bytes, sha256))
    });
    let mut parts = Vec::new();
    let mut progress = Progress::begin("writing the backup to the store", None);
    while let Some(bytes) = receiver.recv().await {
        let name = layout::part(attempt, parts.len());
        let (size, sha256) = (bytes.len() as u64, hex(&Sha256::digest(&bytes)));
        store::put_new(store, &layout::below(id, &name), bytes.clone()).await?;
        progress.add(bytes.len());
        parts.push(Part { name, bytes: size, sha256 });
    }
    let (database_bytes, sha256) = sealing.await.map_err(|_| Error::GivenUp)?.map_err(|error| match error {
        // A read error here concerns the local file, so it must not be reported as a corrupt backup.
        seal::Error::Read(error) => Error::Read(error),
        error => error.into(),
    })?;
    Ok(Arrived { parts, database_bytes, database_sha256: hex(&sha256) })
}

/// Downloads a backup, writes the database to `out`, and verifies all sizes and checksums against the manifest.
pub async fn down<W>(store: &dyn ObjectStore, manifest: &Manifest, keys: &Keys, mut out: W) -> Result<W, Error>
where
    W: Write + Send + 'static,
{
    let (sender, reader) = PartReader::new();
    let (keys, compression, encryption) = (keys.clone(), manifest.compression, manifest.encryption);
    let opening = tokio::task::spawn_blocking(move || {
        let opened = keys.open(compression, encryption, reader, &mut out)?;
        out.flush().map_err(seal::Error::Write)?;
        Ok::<_, seal::Error>((opened, out))
    });
    let sent = send(store, manifest, sender).await;
    let opened = opening.await.map_err(|_| Error::GivenUp)?;
    sent?;
    let ((bytes, sha256), out) = opened?;
    let is_same = bytes == manifest.database_bytes && hex(&sha256) == manifest.database_sha256;
    if is_same { Ok(out) } else { Err(Error::Another { id: manifest.id.clone() }) }
}

async fn send(
    store: &dyn ObjectStore,
    manifest: &Manifest,
    sender: tokio::sync::mpsc::Sender<bytes::Bytes>,
) -> Result<(), Error> {
    let mut progress = Progress::begin("reading the backup from the store", Some(manifest.stored_bytes()));
    for part in &manifest.parts {
        let (id, name) = (manifest.id.clone(), part.name.clone());
        let bytes = match store::get(store, &layout::below(&id, &name), part.bytes).await {
            Err(error) if error.reason() == Reason::BackupMissing => return Err(Error::Gone { id, name }),
            Err(store::Error::TooLarge { .. }) => return Err(Error::Altered { id, name }),
            read => read?,
        };
        if bytes.len() as u64 != part.bytes || hex(&Sha256::digest(&bytes)) != part.sha256 {
            return Err(Error::Altered { id, name });
        }
        progress.add(bytes.len());
        // The decoder thread has failed. The caller gets its error when it joins the thread.
        if sender.send(bytes).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

/// Verifies the parts' checksums without decrypting them. Used when the private key isn't available.
pub async fn check_parts(store: &dyn ObjectStore, manifest: &Manifest) -> Result<(), Error> {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let drained = async { while receiver.recv().await.is_some() {} };
    futures::future::join(send(store, manifest, sender), drained).await.0
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io;

    use age::x25519::Identity;
    use bytes::Bytes;
    use jiff::Timestamp;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use object_store::path::Path as Name;
    use rand::RngExt;

    use super::*;
    use crate::manifest::{Compression, Hash};
    use crate::seal::PART_BYTES;

    const ID: &str = "20261128T050000Z-4f3a9c1e";

    /// Returns enough incompressible bytes for three parts.
    fn database() -> Vec<u8> {
        let mut bytes = vec![0; 2 * PART_BYTES + 4096];
        rand::rng().fill(&mut bytes[..]);
        bytes
    }

    pub(crate) fn manifest(id: &str, arrived: Arrived, seal: &Seal) -> Manifest {
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        Manifest {
            format: 1,
            id: id.to_owned(),
            cluster_id: "c1".to_owned(),
            member_id: "1".to_owned(),
            etcd_version: "3.7.3".to_owned(),
            started: now,
            taken: now,
            finished: now,
            revision: 7,
            compact_revision: -1,
            raft_term: 2,
            keys: 6,
            hash: Hash { hash: 1, revision: 7, compact_revision: -1 },
            database_bytes: arrived.database_bytes,
            database_sha256: arrived.database_sha256,
            compression: seal.compression,
            encryption: seal.encryption(),
            series: None,
            branch: None,
            parts: arrived.parts,
        }
    }

    async fn stored(database: &[u8], seal: &Seal) -> (InMemory, Manifest) {
        let store = InMemory::new();
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(database).unwrap();
        let arrived = up(&store, ID, "attempt", file.path(), seal).await.unwrap();
        let manifest = manifest(ID, arrived, seal);
        (store, manifest)
    }

    fn location(manifest: &Manifest, number: usize) -> Name {
        Name::from(layout::below(ID, &manifest.parts[number].name))
    }

    async fn reason(store: &InMemory, manifest: &Manifest, keys: &Keys) -> Reason {
        down(store, manifest, keys, io::sink()).await.map(drop).unwrap_err().reason()
    }

    #[tokio::test]
    async fn database_round_trips_through_upload_and_download() {
        let identity = Identity::generate();
        let database = database();
        for recipients in [Vec::new(), vec![identity.to_public()]] {
            let (store, manifest) = stored(&database, &Seal { compression: Compression::Zstd, recipients }).await;
            assert_eq!(manifest.parts.len(), 3);
            assert_eq!(manifest.database_bytes, database.len() as u64);
            check_parts(&store, &manifest).await.unwrap();
            let keys = Keys { identities: vec![identity.clone()] };
            let back = down(&store, &manifest, &keys, Vec::new()).await.unwrap();
            assert!(back == database);
        }
    }

    #[tokio::test]
    async fn download_detects_modified_truncated_or_missing_part() {
        let seal = Seal { compression: Compression::None, recipients: Vec::new() };
        let (store, manifest) = stored(&database(), &seal).await;
        let keys = Keys::default();
        for number in 0..manifest.parts.len() {
            let place = location(&manifest, number);
            let good = store.get(&place).await.unwrap().bytes().await.unwrap();
            for at in [0, good.len() / 2, good.len() - 1] {
                let mut altered = good.to_vec();
                altered[at] ^= 1;
                store.put(&place, altered.into()).await.unwrap();
                assert_eq!(reason(&store, &manifest, &keys).await, Reason::BackupDamaged, "byte {at} of part {number}");
            }
            store.put(&place, good.slice(..good.len() - 1).into()).await.unwrap();
            assert_eq!(reason(&store, &manifest, &keys).await, Reason::BackupDamaged, "part {number} is truncated");
            assert!(check_parts(&store, &manifest).await.is_err());
            store.delete(&place).await.unwrap();
            assert_eq!(reason(&store, &manifest, &keys).await, Reason::BackupDamaged, "part {number} is missing");
            store.put(&place, good.into()).await.unwrap();
        }
        down(&store, &manifest, &keys, io::sink()).await.unwrap();
    }

    #[tokio::test]
    async fn download_fails_when_database_checksum_differs_from_manifest() {
        let seal = Seal { compression: Compression::Zstd, recipients: Vec::new() };
        let (store, mut manifest) = stored(&[1; 4096], &seal).await;
        manifest.database_sha256 = hex(&Sha256::digest([2; 4096]));
        assert!(matches!(down(&store, &manifest, &Keys::default(), io::sink()).await, Err(Error::Another { .. })));
        manifest.parts.clear();
        assert_eq!(reason(&store, &manifest, &Keys::default()).await, Reason::BackupDamaged);
    }

    #[tokio::test]
    async fn wrong_decryption_key_is_not_reported_as_corruption() {
        let seal = Seal { compression: Compression::Zstd, recipients: vec![Identity::generate().to_public()] };
        let (store, manifest) = stored(&[1; 4096], &seal).await;
        check_parts(&store, &manifest).await.unwrap();
        assert_eq!(reason(&store, &manifest, &Keys::default()).await, Reason::KeyMissing);
        assert_eq!(
            reason(&store, &manifest, &Keys { identities: vec![Identity::generate()] }).await,
            Reason::KeyMissing
        );
    }

    #[tokio::test]
    async fn upload_never_overwrites_existing_part() {
        let store = InMemory::new();
        store.put(&Name::from(layout::below(ID, "attempt/00000")), Bytes::from_static(b"1").into()).await.unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), [1; 4096]).unwrap();
        let seal = Seal { compression: Compression::None, recipients: Vec::new() };
        let error = up(&store, ID, "attempt", file.path(), &seal).await.map(drop).unwrap_err();
        assert_eq!(error.reason(), Reason::BackupExists);
    }
}
