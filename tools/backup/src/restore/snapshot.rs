//! Downloads a snapshot: a database followed by its SHA-256, as members send it and `etcdctl snapshot save` writes it.

use std::fs::File;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, stream};
use object_store::path::Path as Location;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt};
use quorate_format::bbolt::Reader;
use quorate_proto::etcdserverpb::{SnapshotRequest, StatusRequest, maintenance_client::MaintenanceClient};
use sha2::{Digest, Sha256};
use tokio::io::AsyncWriteExt;
use tokio_stream::StreamExt as _;

use super::Error;
use crate::codec::PART_BYTES;
use crate::etcd::{self, Session};
use crate::progress::Progress;
use crate::store::ClientError;

const CHECKSUM_BYTES: usize = 32;
const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout between two messages of the snapshot stream.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The fields of a member's `Status` response that `copy` needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    pub cluster_id: u64,
    pub nonce: u64,
    pub member_id: u64,
    pub database_bytes: u64,
}

pub async fn member_info(member: &Session) -> Result<MemberInfo, Error> {
    let response = tokio::time::timeout(RPC_TIMEOUT, member.connection().call_with_headers(StatusRequest {})).await;
    let response = response.map_err(|_| Error::Incomplete)?.map_err(Error::Rpc)?;
    let nonce = quorate_rpc::timeline::from_status(&response).map_or(0, |timeline| timeline.nonce);
    let status = response.into_inner();
    let header = status.header.unwrap_or_default();
    let database_bytes = status.db_size.max(0).cast_unsigned();
    Ok(MemberInfo { cluster_id: header.cluster_id, nonce, member_id: header.member_id, database_bytes })
}

/// Creates a file without a name in `dir`, so that not even a killed process leaves its contents behind.
pub fn temporary_file(dir: &Path) -> Result<File, Error> {
    tempfile::tempfile_in(dir).map_err(|source| Error::Dir { path: dir.to_owned(), source })
}

/// Downloads a member's snapshot, verifies and strips the trailing checksum, and returns the database as a
/// [`temporary_file`] in `dir`.
pub async fn fetch(member: &Session, database_bytes: u64, dir: &Path) -> Result<File, Error> {
    let file = temporary_file(dir)?;
    write(request(member, database_bytes).await?, None, file, dir).await
}

/// Like [`fetch`], but checks the free space first, and opens the database.
pub async fn open(member: &Session, dir: &Path) -> Result<Reader, Error> {
    let database_bytes = member_info(member).await?.database_bytes;
    super::space::check(dir, database_bytes)?;
    Ok(Reader::new(fetch(member, database_bytes, dir).await?)?)
}

async fn request(member: &Session, database_bytes: u64) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
    let mut client = MaintenanceClient::new(member.connection().transport());
    let pieces = tokio::time::timeout(start_timeout(database_bytes), client.snapshot(SnapshotRequest {}))
        .await
        .map_err(|_| Error::Incomplete)?;
    let pieces = pieces.map_err(Error::Rpc)?.into_inner();
    let pieces = pieces.map(|piece| piece.map(|piece| piece.blob).map_err(Error::Rpc));
    Ok(Box::pin(pieces.timeout(STALL_TIMEOUT).map(|piece| piece.map_err(|_| Error::Incomplete)?)))
}

/// A Quorate member reads its whole store before the first message.
fn start_timeout(database_bytes: u64) -> Duration {
    etcd::scan_timeout(STALL_TIMEOUT, database_bytes)
}

/// Like [`fetch`], for a snapshot file in the object store. Uses range requests, because a single request for a large
/// file would exceed the request timeout.
pub async fn download(store: &dyn ObjectStore, name: &str, dir: &Path) -> Result<File, Error> {
    let to_error = |error| Error::File { name: name.to_owned(), source: ClientError(error) };
    let location = &Location::from(name);
    let found = &store.head(location).await.map_err(to_error)?;
    let pieces = stream::iter((0..found.size).step_by(PART_BYTES)).then(|start| async move {
        let range = start..found.size.min(start + PART_BYTES as u64);
        // `If-Match` detects an object that is replaced during the download.
        let options = GetOptions::new().with_range(Some(range)).with_if_match(found.e_tag.clone());
        store.get_opts(location, options).await.map_err(to_error)?.bytes().await.map_err(to_error)
    });
    // A truncated object is corrupt. Unlike with an interrupted stream from a member, retrying can't help.
    let as_corruption = |error| if matches!(error, Error::Incomplete) { Error::Checksum } else { error };
    write(pieces, Some(found.size), temporary_file(dir)?, dir).await.map_err(as_corruption)
}

async fn write<P: AsRef<[u8]>>(
    pieces: impl Stream<Item = Result<P, Error>>,
    total_bytes: Option<u64>,
    file: File,
    dir: &Path,
) -> Result<File, Error> {
    let mut progress = Progress::start("downloading the snapshot", total_bytes);
    let pieces = pieces.map(|piece| piece.inspect(|piece| progress.add(piece.as_ref().len())));
    let to_error = |source| Error::Dir { path: dir.to_owned(), source };
    let mut file = tokio::fs::File::from_std(file);
    let mut pieces = pin!(pieces);
    let mut checksum = Sha256::new();
    // Hold back the last 32 bytes until more arrive: they may be the checksum.
    let mut tail = Vec::new();
    loop {
        let Some(piece) = pieces.next().await else { break };
        tail.extend_from_slice(piece?.as_ref());
        let data_len = tail.len().saturating_sub(CHECKSUM_BYTES);
        checksum.update(&tail[..data_len]);
        file.write_all(&tail[..data_len]).await.map_err(to_error)?;
        tail.drain(..data_len);
    }
    file.flush().await.map_err(to_error)?;
    if tail.len() < CHECKSUM_BYTES {
        return Err(Error::Incomplete);
    }
    let actual: [u8; CHECKSUM_BYTES] = checksum.finalize().into();
    if tail == actual { Ok(file.into_std().await) } else { Err(Error::Checksum) }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[test]
    fn start_timeout_grows_with_database() {
        assert_eq!([0, 1 << 30, 16 << 30].map(|bytes| start_timeout(bytes).as_secs()), [120, 222, 1758]);
    }

    #[tokio::test]
    async fn snapshot_with_missing_or_wrong_checksum_is_rejected() {
        let (store, dir) = (InMemory::new(), tempfile::tempdir().unwrap());
        let database = vec![7_u8; PART_BYTES - 10];
        let checksum = Sha256::digest(&database);
        let whole = [&database[..], &checksum[..]].concat();
        let altered = [&[8][..], &whole[1..]].concat();
        for (name, bytes, is_good) in
            [("whole", whole, true), ("bare", database.clone(), false), ("altered", altered, false)]
        {
            store.put(&Location::from(name), bytes.into()).await.unwrap();
            let result = download(&store, name, dir.path()).await;
            assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 0);
            let bytes = result.ok().map(|file| file.metadata().unwrap().len());
            assert_eq!(bytes, is_good.then_some(database.len() as u64), "{name}");
        }
        let absent = download(&store, "absent", dir.path()).await.unwrap_err();
        assert_eq!(absent.reason(), crate::report::Reason::BackupMissing, "{absent}");
    }
}
