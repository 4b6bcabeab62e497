//! Transfers a snapshot to and from the object store as a sequence of checksummed parts.

use std::fs::File;
use std::io::{Seek, Write};

use object_store::ObjectStore;
use quorate_format::hex;
use sha2::{Digest, Sha256};

use crate::codec::{self, DecryptionKeys, Encoding, PartReader};
use crate::manifest::{Manifest, Part};
use crate::progress::Progress;
use crate::report::Reason;
use crate::{layout, store};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("the backup can't be stored or read")]
    Codec(#[from] codec::Error),
    #[error("the snapshot can't be read")]
    Read(#[source] std::io::Error),
    #[error("part {name} of backup {id} was modified or corrupted in the store: its size or checksum is wrong")]
    CorruptPart { id: String, name: String },
    #[error("part {name} of backup {id} is missing in the store")]
    MissingPart { id: String, name: String },
    #[error("backup {id} is corrupt: its parts don't add up to the database that its manifest describes")]
    ManifestMismatch { id: String },
    #[error("an internal task failed unexpectedly")]
    TaskFailed,
}

impl Error {
    pub fn reason(&self) -> Reason {
        let is_full = |error: &std::io::Error| error.kind() == std::io::ErrorKind::StorageFull;
        match self {
            Self::Store(error) => error.reason(),
            Self::Codec(codec::Error::KeyMissing | codec::Error::KeyWrong(_)) => Reason::KeyMissing,
            Self::Codec(
                codec::Error::Identity { .. } | codec::Error::IdentityFile(_) | codec::Error::Recipient { .. },
            ) => Reason::InvalidArguments,
            Self::Codec(codec::Error::Write(error)) | Self::Read(error) if is_full(error) => Reason::NoSpace,
            Self::Codec(codec::Error::Read(_)) => Reason::BackupDamaged,
            Self::CorruptPart { .. } | Self::MissingPart { .. } | Self::ManifestMismatch { .. } => {
                Reason::BackupDamaged
            }
            Self::Codec(_) | Self::Read(_) | Self::TaskFailed => Reason::Other,
        }
    }
}

/// Result of [`upload`].
pub struct Uploaded {
    pub parts: Vec<Part>,
    pub database_bytes: u64,
    pub database_sha256: String,
}

/// Compresses and encrypts `file`, and uploads it in parts under the prefix `attempt` of backup `id`.
pub async fn upload(
    store: &dyn ObjectStore,
    id: &str,
    attempt: &str,
    mut file: File,
    encoding: &Encoding,
) -> Result<Uploaded, Error> {
    file.rewind().map_err(Error::Read)?;
    let (writer, mut receiver) = codec::parts();
    let encoding = encoding.clone();
    let encoder = tokio::task::spawn_blocking(move || {
        let (bytes, sha256, writer) = encoding.encode(file, writer)?;
        writer.finish().map_err(codec::Error::Write)?;
        Ok::<_, codec::Error>((bytes, sha256))
    });
    let mut parts = Vec::new();
    let mut progress = Progress::start("writing the backup to the store", None);
    while let Some(bytes) = receiver.recv().await {
        let name = layout::part(attempt, parts.len());
        let (size, sha256) = (bytes.len() as u64, hex(&Sha256::digest(&bytes)));
        store::put_new(store, &layout::backup_object(id, &name), bytes.clone()).await?;
        progress.add(bytes.len());
        parts.push(Part { name, bytes: size, sha256 });
    }
    let (database_bytes, sha256) = encoder.await.map_err(|_| Error::TaskFailed)?.map_err(|error| match error {
        // A read error here concerns the local file, so it must not be reported as a corrupt backup.
        codec::Error::Read(error) => Error::Read(error),
        error => error.into(),
    })?;
    Ok(Uploaded { parts, database_bytes, database_sha256: hex(&sha256) })
}

/// Downloads a backup, writes the database to `out`, and verifies all sizes and checksums against the manifest.
pub async fn download<W>(
    store: &dyn ObjectStore,
    manifest: &Manifest,
    keys: &DecryptionKeys,
    mut out: W,
) -> Result<W, Error>
where
    W: Write + Send + 'static,
{
    let (sender, reader) = PartReader::new();
    let (keys, compression, encryption) = (keys.clone(), manifest.compression, manifest.encryption);
    let decoder = tokio::task::spawn_blocking(move || {
        let decoded = keys.decode(compression, encryption, reader, &mut out)?;
        out.flush().map_err(codec::Error::Write)?;
        Ok::<_, codec::Error>((decoded, out))
    });
    let sent = fetch_parts(store, manifest, sender).await;
    let decoded = decoder.await.map_err(|_| Error::TaskFailed)?;
    sent?;
    let ((bytes, sha256), out) = decoded?;
    let is_same = bytes == manifest.database_bytes && hex(&sha256) == manifest.database_sha256;
    if is_same { Ok(out) } else { Err(Error::ManifestMismatch { id: manifest.id.clone() }) }
}

async fn fetch_parts(
    store: &dyn ObjectStore,
    manifest: &Manifest,
    sender: tokio::sync::mpsc::Sender<bytes::Bytes>,
) -> Result<(), Error> {
    let mut progress = Progress::start("reading the backup from the store", Some(manifest.stored_bytes()));
    for part in &manifest.parts {
        let (id, name) = (manifest.id.clone(), part.name.clone());
        let bytes = match store::get(store, &layout::backup_object(&id, &name), part.bytes).await {
            Err(error) if error.reason() == Reason::BackupMissing => return Err(Error::MissingPart { id, name }),
            Err(store::Error::TooLarge { .. }) => return Err(Error::CorruptPart { id, name }),
            read => read?,
        };
        if bytes.len() as u64 != part.bytes || hex(&Sha256::digest(&bytes)) != part.sha256 {
            return Err(Error::CorruptPart { id, name });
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
    futures::future::join(fetch_parts(store, manifest, sender), drained).await.0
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
    use crate::codec::PART_BYTES;
    use crate::manifest::{Compression, KvHash};

    const ID: &str = "20261128T050000Z-4f3a9c1e";

    /// Returns enough incompressible bytes for three parts.
    fn database() -> Vec<u8> {
        let mut bytes = vec![0; 2 * PART_BYTES + 4096];
        rand::rng().fill(&mut bytes[..]);
        bytes
    }

    pub(crate) fn manifest(id: &str, uploaded: Uploaded, encoding: &Encoding) -> Manifest {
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
            auth_revision: None,
            keys: 6,
            hash: KvHash { hash: 1, revision: 7, compact_revision: -1 },
            database_bytes: uploaded.database_bytes,
            database_sha256: uploaded.database_sha256,
            compression: encoding.compression,
            encryption: encoding.encryption(),
            series: None,
            branch: None,
            nonce: None,
            parts: uploaded.parts,
        }
    }

    async fn upload_to_memory(database: &[u8], encoding: &Encoding) -> (InMemory, Manifest) {
        let store = InMemory::new();
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(database).unwrap();
        let uploaded = upload(&store, ID, "attempt", file.reopen().unwrap(), encoding).await.unwrap();
        let manifest = manifest(ID, uploaded, encoding);
        (store, manifest)
    }

    fn location(manifest: &Manifest, number: usize) -> Name {
        Name::from(layout::backup_object(ID, &manifest.parts[number].name))
    }

    async fn reason(store: &InMemory, manifest: &Manifest, keys: &DecryptionKeys) -> Reason {
        download(store, manifest, keys, io::sink()).await.map(drop).unwrap_err().reason()
    }

    #[tokio::test]
    async fn database_round_trips_through_upload_and_download() {
        let identity = Identity::generate();
        let database = database();
        for recipients in [Vec::new(), vec![identity.to_public()]] {
            let (store, manifest) =
                upload_to_memory(&database, &Encoding { compression: Compression::Zstd, recipients }).await;
            assert_eq!(manifest.parts.len(), 3);
            assert_eq!(manifest.database_bytes, database.len() as u64);
            check_parts(&store, &manifest).await.unwrap();
            let keys = DecryptionKeys { identities: vec![identity.clone()] };
            let downloaded = download(&store, &manifest, &keys, Vec::new()).await.unwrap();
            assert!(downloaded == database);
        }
    }

    #[tokio::test]
    async fn download_detects_modified_truncated_or_missing_part() {
        let encoding = Encoding { compression: Compression::None, recipients: Vec::new() };
        let (store, manifest) = upload_to_memory(&database(), &encoding).await;
        let keys = DecryptionKeys::default();
        for number in 0..manifest.parts.len() {
            let part_path = location(&manifest, number);
            let good = store.get(&part_path).await.unwrap().bytes().await.unwrap();
            for at in [0, good.len() / 2, good.len() - 1] {
                let mut altered = good.to_vec();
                altered[at] ^= 1;
                store.put(&part_path, altered.into()).await.unwrap();
                assert_eq!(reason(&store, &manifest, &keys).await, Reason::BackupDamaged, "byte {at} of part {number}");
            }
            store.put(&part_path, good.slice(..good.len() - 1).into()).await.unwrap();
            assert_eq!(reason(&store, &manifest, &keys).await, Reason::BackupDamaged, "part {number} is truncated");
            assert!(check_parts(&store, &manifest).await.is_err());
            store.delete(&part_path).await.unwrap();
            assert_eq!(reason(&store, &manifest, &keys).await, Reason::BackupDamaged, "part {number} is missing");
            store.put(&part_path, good.into()).await.unwrap();
        }
        download(&store, &manifest, &keys, io::sink()).await.unwrap();
    }

    #[tokio::test]
    async fn download_fails_when_database_checksum_differs_from_manifest() {
        let encoding = Encoding { compression: Compression::Zstd, recipients: Vec::new() };
        let (store, mut manifest) = upload_to_memory(&[1; 4096], &encoding).await;
        manifest.database_sha256 = hex(&Sha256::digest([2; 4096]));
        assert!(matches!(
            download(&store, &manifest, &DecryptionKeys::default(), io::sink()).await,
            Err(Error::ManifestMismatch { .. })
        ));
        manifest.parts.clear();
        assert_eq!(reason(&store, &manifest, &DecryptionKeys::default()).await, Reason::BackupDamaged);
    }

    #[tokio::test]
    async fn wrong_decryption_key_is_not_reported_as_corruption() {
        let encoding = Encoding { compression: Compression::Zstd, recipients: vec![Identity::generate().to_public()] };
        let (store, manifest) = upload_to_memory(&[1; 4096], &encoding).await;
        check_parts(&store, &manifest).await.unwrap();
        assert_eq!(reason(&store, &manifest, &DecryptionKeys::default()).await, Reason::KeyMissing);
        assert_eq!(
            reason(&store, &manifest, &DecryptionKeys { identities: vec![Identity::generate()] }).await,
            Reason::KeyMissing
        );
    }

    #[tokio::test]
    async fn upload_never_overwrites_existing_part() {
        let store = InMemory::new();
        store
            .put(&Name::from(layout::backup_object(ID, "attempt/00000")), Bytes::from_static(b"1").into())
            .await
            .unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), [1; 4096]).unwrap();
        let encoding = Encoding { compression: Compression::None, recipients: Vec::new() };
        let error = upload(&store, ID, "attempt", file.reopen().unwrap(), &encoding).await.map(drop).unwrap_err();
        assert_eq!(error.reason(), Reason::BackupExists);
    }
}
