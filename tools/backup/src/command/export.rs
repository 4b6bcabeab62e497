//! `quorate-backup export`

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::ObjectStore;
use quorate_format::bbolt::{self, Reader, UnderfullNodes, Writer};
use quorate_format::snapshot_file::{self, Appender};
use quorate_restore::unnamed;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use crate::codec::DecryptionKeys;
use crate::manifest::Manifest;
use crate::report::Reason;
use crate::timeline::Overview;
use crate::transfer;

/// Writes a backup to a snapshot file for `etcdutl snapshot restore`
#[derive(Clone, Debug, clap::Args)]
pub struct Export {
    /// File to write; an existing file is not overwritten
    #[arg(long, value_name = "FILE")]
    pub output: PathBuf,

    /// Name of the backup; default: the newest
    #[arg(long, value_name = "ID", value_parser = crate::layout::parse_id)]
    pub id: Option<String>,

    /// Use only backups of this cluster (ID in hexadecimal)
    #[arg(long, value_name = "HEX", value_parser = crate::etcd::normalize_id)]
    pub cluster_id: Option<String>,

    /// Use only backups of this timeline
    #[arg(long, value_name = "NAME", conflicts_with_all = ["id", "cluster_id"])]
    pub timeline: Option<crate::timeline::TimelineId>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{} exists already: choose another file", .0.display())]
    Exists(PathBuf),
    #[error("{} can't be written", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Transfer(#[from] transfer::Error),
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Exists(_) => Reason::InvalidArguments,
            Self::Write { source, .. } if source.kind() == io::ErrorKind::StorageFull => Reason::NoSpace,
            Self::Write { .. } => Reason::Other,
            Self::Transfer(error) => error.reason(),
        }
    }
}

impl Export {
    /// Writes the file without a name, and names it when it is complete.
    pub async fn run(&self, store: &dyn ObjectStore, manifest: &Manifest, keys: &DecryptionKeys) -> Result<(), Error> {
        let output = &self.output;
        if fs::symlink_metadata(output).is_ok() {
            return Err(Error::Exists(output.clone()));
        }
        let temp_path = temp_path(output);
        let written = write(store, manifest, keys, &temp_path).await.and_then(|()| publish(&temp_path, output));
        if written.is_err()
            && let Err(error) = fs::remove_file(&temp_path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %temp_path.display(), %error, "can't delete the incomplete file");
        }
        written
    }
}

fn temp_path(output: &Path) -> PathBuf {
    let mut name = output.as_os_str().to_owned();
    name.push(".unfinished");
    name.into()
}

async fn write(store: &dyn ObjectStore, manifest: &Manifest, keys: &DecryptionKeys, path: &Path) -> Result<(), Error> {
    let to_error = |source| Error::Write { path: path.to_owned(), source };
    let file = unnamed::create(path).map_err(to_error)?;
    let out = transfer::download(store, manifest, keys, Appender::new(BufWriter::new(file))).await?;
    let file = out.finish().and_then(|out| Ok(out.into_inner()?)).map_err(to_error)?;
    let owned_path = path.to_owned();
    let balanced = tokio::task::spawn_blocking(move || unnamed::link(&balance(file, &owned_path)?, &owned_path)).await;
    balanced.map_err(io::Error::other).flatten().map_err(to_error)
}

/// Returns a replacement for the snapshot if it has underfull nodes, because etcd's restore keeps a snapshot's pages.
fn balance(snapshot: File, path: &Path) -> io::Result<File> {
    let reader = match Reader::new(snapshot.try_clone()?).and_then(|reader| Ok((reader.check_balance()?, reader))) {
        Ok((underfull, _)) if underfull == UnderfullNodes::default() => return Ok(snapshot),
        Ok((_, reader)) => reader,
        Err(bbolt::Error::Read(error)) => return Err(error),
        // Other tools may still salvage its rows.
        Err(error) => {
            tracing::warn!(%error, "the database was corrupt when it was backed up; exporting it unchanged");
            return Ok(snapshot);
        }
    };
    let mut file = copy_rows(&reader, unnamed::create(path)?).map_err(|error| match error {
        bbolt::Error::Read(source) | bbolt::Error::Write(source) => source,
        error => io::Error::other(error),
    })?;
    snapshot_file::append_checksum(&mut file)?;
    Ok(file)
}

fn copy_rows(from: &Reader, to: File) -> Result<File, bbolt::Error> {
    let mut writer = Writer::create(to)?;
    for name in from.buckets()? {
        let Some(bucket) = from.bucket(&name)? else { continue };
        let (mut rows, mut copied) = (bucket.rows(), writer.bucket(name)?);
        while let Some(row) = rows.next()? {
            copied.put(&row.key, &row.value)?;
        }
        copied.finish()?;
    }
    Ok(writer.finish()?.0)
}

fn publish(from: &Path, output: &Path) -> Result<(), Error> {
    let to_error = |source| Error::Write { path: output.to_owned(), source };
    match renameat_with(CWD, from, CWD, output, RenameFlags::NOREPLACE) {
        Err(Errno::EXIST) => return Err(Error::Exists(output.to_owned())),
        // NFS and some other file systems don't support `RENAME_NOREPLACE`.
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => match fs::symlink_metadata(output) {
            Ok(_) => return Err(Error::Exists(output.to_owned())),
            Err(_) => fs::rename(from, output).map_err(to_error)?,
        },
        renamed => renamed.map_err(|error| to_error(error.into()))?,
    }
    quorate_restore::sync_parent(output).map_err(to_error)
}

/// Returns a warning if a recovery without a backup of its own has replaced the timeline of `backup`.
pub async fn replaced_warning(
    store: &Arc<dyn ObjectStore>,
    keys: &DecryptionKeys,
    backup: &Manifest,
) -> Option<String> {
    // The credentials may cover only the backups.
    let timelines = Overview::read(store, keys).await.ok()?.timelines;
    let own = timelines.iter().find(|timeline| timeline.id == backup.timeline_id())?;
    let later = &timelines.iter().find(|timeline| timeline.replaces(own))?.id;
    Some(format!("timeline {later} has replaced that of this backup, and only `restore` can give its data"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::codec::Encoding;
    use crate::layout;
    use crate::manifest::Compression;

    async fn backup(store: &InMemory) -> Manifest {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), [7; 8192]).unwrap();
        let encoding = Encoding { compression: Compression::Zstd, recipients: Vec::new() };
        let uploaded = transfer::upload(store, "id", "one", file.reopen().unwrap(), &encoding).await.unwrap();
        transfer::tests::manifest("id", uploaded, &encoding)
    }

    #[tokio::test]
    async fn export_writes_valid_snapshot_and_never_overwrites_file() {
        let (store, keys, dir) = (InMemory::new(), DecryptionKeys::default(), tempfile::tempdir().unwrap());
        let manifest = backup(&store).await;
        let export = Export { output: dir.path().join("a.db"), id: None, cluster_id: None, timeline: None };
        export.run(&store, &manifest, &keys).await.unwrap();
        let file = fs::read(&export.output).unwrap();
        assert_eq!(snapshot_file::verify(&mut file.as_slice(), file.len() as u64).unwrap(), 8192);
        assert_eq!(fs::metadata(&export.output).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(matches!(export.run(&store, &manifest, &keys).await, Err(Error::Exists(_))));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[tokio::test]
    async fn export_of_corrupt_backup_leaves_no_file() {
        let (store, keys, dir) = (InMemory::new(), DecryptionKeys::default(), tempfile::tempdir().unwrap());
        let manifest = backup(&store).await;
        let part = object_store::path::Path::from(layout::backup_object("id", &manifest.parts[0].name));
        store.put(&part, "altered".into()).await.unwrap();
        let export = Export { output: dir.path().join("a.db"), id: None, cluster_id: None, timeline: None };
        assert_eq!(export.run(&store, &manifest, &keys).await.unwrap_err().reason(), Reason::BackupDamaged);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
