//! A member's data directory: its layout, its lock and its marker files. docs/reference/data-directory.md lists all
//! files.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_format::data_dir::{
    FORMAT, FORMAT_VERSION, FormatError, MEMBER, MIXED_FORMAT_VERSION, RESTORING, check_format,
};
use quorate_format::file::origin;
use quorate_format::position::Position;
use quorate_machine::disk::{Disk, RealDisk};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::identity::Identity;
use crate::marker;
use crate::takeover::TakeoverState;

/// Name prefix of outgoing snapshots and other temporary store checkpoints. Leftovers are deleted at startup.
pub const OUTGOING_PREFIX: &str = "outgoing-";
/// Name prefix of those checkpoints that are sent to another member.
pub const SENT_PREFIX: &str = "outgoing-sent-";
/// Name prefix of the directories that hold a replaced member's old data.
pub const FORMER_PREFIX: &str = "former-";
/// Exists while the member runs, and after a crash.
pub const RUNNING_FILE: &str = "running";
const ETCD_DATABASE: &str = "snap/db";
const STORE_DIR: &str = "store";
/// Marks a member that was removed from the cluster. If it may have writes that the cluster lacks, the file says why.
const REMOVED_FILE: &str = "removed";
/// Marks a member that has created its WAL. Contains the cluster ID and the member ID.
const IDENTITY_FILE: &str = "begun";
/// Lists the other members' peer URLs, one per line.
const PEERS_FILE: &str = "peers";
/// File that contains a [`Loss`] as JSON.
const LOSS_FILE: &str = "lost";
/// File that contains an [`OutdatedStore`] as JSON.
const OUTDATED_FILE: &str = "outdated";
/// Contains this member's ID and the ID of its replacement.
const SUCCESSOR_FILE: &str = "successor";
/// Contains a [`TakeoverState`] as JSON.
pub const TAKEOVER_FILE: &str = "takeover";
/// Describes `snap/db` during an import by release 90d04af5.
const IMPORT_FILE: &str = "importing";
/// Marks that `--force-new-cluster` is used up, until a start without the flag.
const FORCED_FILE: &str = "forced";
/// Marks that `--force-new-cluster` has taken effect at some point. Never deleted. Has a line for each member that it
/// has removed: the ID, and the position at which this member's Raft log ended then.
const EVER_FORCED_FILE: &str = "ever-forced";
/// Written by an administrator. Contains a new password for root.
const PASSWORD_RESET_FILE: &str = "reset-root-password";
/// Contains the bcrypt hash of the last password that `etcd statefulset` has read from `--root-password-file`.
const PASSWORD_HASH_FILE: &str = "password-file-hash";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot write {}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot create the data directory {}", path.display())]
    Create { path: PathBuf, source: io::Error },
    #[error("the data directory {} is not writable by this user", path.display())]
    NotWritable { path: PathBuf, source: io::Error },
    #[error(
        "the data directory {} is in use by another process; stop that server, or give this one a directory of its own \
         by --data-dir",
        .0.display()
    )]
    InUse(PathBuf),
    #[error("{} exists, so this data directory belongs to a proxy: start it with --discovery and --discovery-fallback=proxy again, or \
         use another --data-dir for this member", .0.display())]
    Proxy(PathBuf),
    #[error("{} exists: a restore or repair into this data directory didn't finish, and must be repeated", .0.display())]
    Restoring(PathBuf),
    #[error("cannot use the data directory {}", path.display())]
    Format { path: PathBuf, source: FormatError },
    #[error("cannot clean up the data directory {}", path.display())]
    CleanUp { path: PathBuf, source: io::Error },
}

/// A persisted record of data loss, which requires the member to be replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub reason: String,
    pub cluster_id: u64,
    pub former_id: u64,
    /// ID of the replacement member.
    pub id: u64,
    /// Whether the loss was found while the member was running.
    #[serde(default)]
    pub is_readable: bool,
    /// Whether the record applies even if the data looks intact. Release 90d04af5 didn't write this field.
    #[serde(default)]
    pub is_final: bool,
    /// The last log entry that is known to be committed.
    pub committed: Position,
    /// The last entry that the member still has, in its WAL or in its store.
    #[serde(default)]
    pub last: Position,
    /// The other members' last known peer URLs. Empty if no readable file has them.
    pub peer_urls: Vec<String>,
}

/// A persisted record that the store leaves no space for the leader's snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutdatedStore {
    /// The record doesn't apply to a store that has later entries.
    pub applied: Position,
    pub leader: u64,
}

/// Permissions of all users except the owner.
const NON_OWNER_MODE_BITS: u32 = 0o077;

/// The data directory of a member. It's locked until all clones are dropped.
#[derive(Clone)]
pub struct DataDir {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    member: PathBuf,
    _lock: Option<Arc<File>>,
}

impl DataDir {
    /// Opens and locks `<data_dir>/member`, creating it with mode 0700 if needed. Fails if the directory belongs to a
    /// proxy, holds an unfinished restore or has a newer format.
    pub fn open(data_dir: &Path) -> Result<Self, Error> {
        let proxy = data_dir.join("proxy");
        // Without the `cluster` file, the directory is a leftover of a process that exited before it became a proxy.
        if proxy.join("cluster").exists() {
            return Err(Error::Proxy(proxy));
        }
        let (member, restoring) = (data_dir.join(MEMBER), data_dir.join(RESTORING));
        if restoring.exists() && !member.exists() {
            return Err(Error::Restoring(restoring));
        }
        create(&member)?;
        if fs::metadata(data_dir).is_ok_and(|metadata| metadata.mode() & NON_OWNER_MODE_BITS != 0) {
            tracing::warn!(
                path = %data_dir.display(),
                "check file permission: the data directory is accessible to users other than its owner"
            );
        }
        let opened = Self::open_on(Arc::new(RealDisk::default()), data_dir)?;
        let lock = lock(&member)?.ok_or_else(|| Error::InUse(data_dir.to_owned()))?;
        create(&member.join("snap"))?;
        Ok(Self { _lock: Some(Arc::new(lock)), ..opened })
    }

    /// Opens the data directory on `disk` without locking or modifying it. Fails if it has a newer format.
    pub fn open_on(disk: Arc<dyn Disk>, data_dir: &Path) -> Result<Self, Error> {
        let opened = Self { disk, root: data_dir.to_owned(), member: data_dir.join(MEMBER), _lock: None };
        let format = opened.read(FORMAT).map_err(|error| match error {
            Error::Read { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Error::NotWritable { path: opened.member.clone(), source }
            }
            error => error,
        })?;
        let checked = format.map_or(Ok(()), |content| check_format(&content));
        checked.map_err(|source| Error::Format { path: data_dir.to_owned(), source })?;
        Ok(opened)
    }

    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Returns `--data-dir`.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns `<data-dir>/member`.
    pub fn member(&self) -> &Path {
        &self.member
    }

    pub fn store(&self) -> PathBuf {
        self.member.join(STORE_DIR)
    }

    /// Returns the path of the reserve (ballast) file, which is released when the disk fills up.
    pub fn reserve(&self) -> PathBuf {
        self.member.join("reserve")
    }

    /// Returns the path for a temporary copy of the store. If a crash leaves the copy there, the next start deletes it.
    pub fn temp_checkpoint_path(&self) -> PathBuf {
        self.member.join(format!("{OUTGOING_PREFIX}checked"))
    }

    /// Returns the path of etcd's database, or of the [`marker`] that replaces it.
    pub fn etcd_database(&self) -> PathBuf {
        self.member.join(ETCD_DATABASE)
    }

    /// Returns the paths of the store and of the files that describe it. etcd has none of them.
    pub fn state_paths(&self) -> impl Iterator<Item = PathBuf> {
        [
            STORE_DIR,
            FORMAT,
            IDENTITY_FILE,
            PEERS_FILE,
            SUCCESSOR_FILE,
            IMPORT_FILE,
            EVER_FORCED_FILE,
            RUNNING_FILE,
            TAKEOVER_FILE,
        ]
        .into_iter()
        .map(|name| self.member.join(name))
    }

    pub fn has_store(&self) -> bool {
        self.has(STORE_DIR)
    }

    /// Deletes the store's files, but keeps its directory, which may be a mount point.
    pub fn clear_store(&self) -> Result<(), Error> {
        let path = self.store();
        let cleared = contents(self.disk(), &path).and_then(|names| {
            names.iter().try_for_each(|name| remove(self.disk(), &path.join(name)))?;
            if names.is_empty() { Ok(()) } else { self.disk.sync_dir(&path) }
        });
        cleared.map_err(|source| Error::CleanUp { path, source })
    }

    /// Deletes outgoing snapshots left by the previous process, and calls `clean_up_incoming` to clean up incoming
    /// ones.
    pub fn clean_up(&self, clean_up_incoming: impl FnOnce(&dyn Disk, &Path) -> io::Result<()>) -> Result<(), Error> {
        let cleaned = self.disk.list(&self.member).and_then(|names| {
            let mut outgoing = names.iter().filter(|name| name.starts_with(OUTGOING_PREFIX));
            outgoing.try_for_each(|name| remove(self.disk(), &self.member.join(name)))?;
            clean_up_incoming(self.disk(), &self.member)
        });
        cleaned.map_err(|source| Error::CleanUp { path: self.member.clone(), source })
    }

    /// Checks that the member directory, the store directory and the WAL directory `wal_dir` are writable.
    pub fn check_writable(&self, wal_dir: &Path) -> Result<(), Error> {
        for dir in [&self.member, &self.store(), wal_dir] {
            // For a missing directory, test the ancestor in which it would be created.
            let dir = dir.ancestors().find(|dir| self.disk.exists(dir)).unwrap_or(&self.member);
            let probe = dir.join("probe.tmp");
            let written = self.disk.write(&probe, b"probe").and_then(|file| file.sync_all());
            let removed = self.disk.remove_file(&probe);
            written.and(removed).map_err(|source| Error::Write { path: probe, source })?;
        }
        Ok(())
    }

    /// Records the member's identity once it has a WAL. If the WAL is lost later, the member must not bootstrap as new.
    pub fn mark_initialized(&self, Identity { cluster_id, member_id }: Identity) -> Result<(), Error> {
        // Best effort: a missing format file means version 1, and a member must be able to start on a full disk.
        if !self.has(FORMAT)
            && let Err(error) = self.write_format(FORMAT_VERSION)
        {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot record the format version");
        }
        self.write(IDENTITY_FILE, format!("{cluster_id:x} {member_id:x}\n").as_bytes())
    }

    pub fn is_initialized(&self) -> bool {
        self.has(IDENTITY_FILE)
    }

    /// Returns the recorded identity. Returns `None` if the member has never started, or only with a release that
    /// didn't record it.
    pub fn identity(&self) -> Result<Option<Identity>, Error> {
        Ok(self.ids(IDENTITY_FILE)?.map(|(cluster_id, member_id)| Identity { cluster_id, member_id }))
    }

    /// Records that the member was removed from the cluster, so that it doesn't restart with this data. Peers may not
    /// report the removal a second time.
    pub fn mark_removed(&self) -> Result<(), Error> {
        self.write(REMOVED_FILE, b"")
    }

    /// Records that the removed member may have writes that the cluster lacks.
    pub fn mark_removed_with_writes(&self, reason: &str) -> Result<(), Error> {
        self.write(REMOVED_FILE, reason.as_bytes())
    }

    /// Returns the reason that [`DataDir::mark_removed_with_writes`] has recorded.
    pub fn removed_with_writes(&self) -> Result<Option<String>, Error> {
        Ok(self.read_string(REMOVED_FILE)?.filter(|reason| !reason.is_empty()))
    }

    pub fn is_removed(&self) -> bool {
        self.has(REMOVED_FILE)
    }

    /// Returns the member ID chosen to replace `former_id`, if any. The replacement may already have been requested.
    pub fn successor(&self, former_id: u64) -> Result<Option<u64>, Error> {
        Ok(self.ids(SUCCESSOR_FILE)?.filter(|(former, _)| *former == former_id).map(|(_, id)| id))
    }

    /// Persists `id`, the new member ID under which `former_id` will rejoin after data loss. Call it before requesting
    /// the replacement. Otherwise, after a crash, the member could find its old ID removed without knowing its new one.
    pub fn record_successor(&self, former_id: u64, id: u64) -> Result<(), Error> {
        self.write(SUCCESSOR_FILE, format!("{former_id:x} {id:x}\n").as_bytes())
    }

    /// Records `proposed` as the replacement for `former_id`, unless a replacement ID is already recorded. Returns the
    /// recorded ID.
    pub fn choose_successor(&self, former_id: u64, proposed: u64) -> Result<u64, Error> {
        let id = self.successor(former_id)?.unwrap_or(proposed);
        self.record_successor(former_id, id).map(|()| id)
    }

    /// Records data loss: the member must not continue with its WAL and store.
    pub fn record_loss(&self, loss: &Loss) -> Result<(), Error> {
        self.write_json(LOSS_FILE, loss)
    }

    pub fn loss(&self) -> Result<Option<Loss>, Error> {
        self.read_json(LOSS_FILE)
    }

    pub fn clear_loss(&self) -> Result<(), Error> {
        self.remove_marker(LOSS_FILE)
    }

    pub fn record_outdated_store(&self, outdated: OutdatedStore) -> Result<(), Error> {
        self.write_json(OUTDATED_FILE, &outdated)
    }

    pub fn outdated_store(&self) -> Result<Option<OutdatedStore>, Error> {
        self.read_json(OUTDATED_FILE)
    }

    pub fn clear_outdated_store(&self) -> Result<(), Error> {
        if self.has(OUTDATED_FILE) { self.remove_marker(OUTDATED_FILE) } else { Ok(()) }
    }

    /// Records the peer URLs of the other members. Only logs a failure, because a member must also run on a full disk.
    pub fn record_peers(&self, peer_urls: &[String]) {
        if self.peers().is_some_and(|recorded| recorded == peer_urls) {
            return;
        }
        let text: String = peer_urls.iter().map(|url| format!("{url}\n")).collect();
        if let Err(error) = self.write(PEERS_FILE, text.as_bytes()) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot record the addresses of the other members"
            );
        }
    }

    /// Returns the other members' recorded peer URLs, or `None` if the file is missing or unreadable.
    pub fn peers(&self) -> Option<Vec<String>> {
        Some(self.read_string(PEERS_FILE).ok()??.lines().map(str::to_owned).collect())
    }

    /// Records that `--force-new-cluster` has removed the members `removed` when the Raft log ended at `last`. Clears
    /// the old cluster's markers (data loss, removal, peers), so that the next start doesn't act on them.
    pub fn mark_forced(&self, removed: impl IntoIterator<Item = u64>, last: Position) -> Result<(), Error> {
        let lines: String = removed.into_iter().map(|id| format!("{id:x} {last}\n")).collect();
        self.write(EVER_FORCED_FILE, (self.forced_removals() + &lines).as_bytes())?;
        for name in [LOSS_FILE, REMOVED_FILE, SUCCESSOR_FILE] {
            self.remove_marker(name)?;
        }
        self.record_peers(&[]);
        self.use_up_force_flag()
    }

    /// Returns the lines of [`EVER_FORCED_FILE`], or none if it is unreadable.
    pub fn forced_removals(&self) -> String {
        self.read_string(EVER_FORCED_FILE).ok().flatten().unwrap_or_default()
    }

    /// Makes later starts ignore `--force-new-cluster`, until [`DataDir::clear_forced`].
    pub fn use_up_force_flag(&self) -> Result<(), Error> {
        self.write(FORCED_FILE, b"")
    }

    /// Returns whether `--force-new-cluster` is used up.
    pub fn was_forced(&self) -> bool {
        self.has(FORCED_FILE)
    }

    pub fn was_ever_forced(&self) -> bool {
        self.has(EVER_FORCED_FILE)
    }

    pub fn clear_forced(&self) -> Result<(), Error> {
        if self.was_forced() { self.remove_marker(FORCED_FILE) } else { Ok(()) }
    }

    /// Returns the path at which an administrator may leave a new password for root.
    pub fn password_reset(&self) -> PathBuf {
        self.member.join(PASSWORD_RESET_FILE)
    }

    pub fn clear_password_reset(&self) -> Result<(), Error> {
        self.remove_marker(PASSWORD_RESET_FILE)
    }

    pub fn record_password_hash(&self, hash: &str) -> Result<(), Error> {
        self.write(PASSWORD_HASH_FILE, hash.as_bytes())
    }

    /// Returns `None` if the file is missing or unreadable.
    pub fn password_hash(&self) -> Option<String> {
        self.read_string(PASSWORD_HASH_FILE).ok()?
    }

    /// Returns `None` unless this member has joined a running etcd cluster.
    pub fn takeover(&self) -> Result<Option<TakeoverState>, Error> {
        self.read_json(TAKEOVER_FILE)
    }

    /// Returns whether this member uses etcd's peer protocol.
    pub fn is_mixed(&self) -> Result<bool, Error> {
        Ok(self.takeover()?.is_some_and(|state| state.finalized.is_none()))
    }

    /// Also sets the format version, so that earlier releases refuse a WAL with etcd's entries.
    pub fn record_takeover(&self, state: Option<TakeoverState>) -> Result<(), Error> {
        match state {
            Some(state) => {
                self.write_format(MIXED_FORMAT_VERSION).and_then(|()| self.write_json(TAKEOVER_FILE, &state))
            }
            // After a crash, the format version may be all that is left of the state.
            None if self.has(TAKEOVER_FILE)
                || self.read_string(FORMAT)? == Some(format!("{MIXED_FORMAT_VERSION}\n")) =>
            {
                self.remove_marker(TAKEOVER_FILE)?;
                self.write_format(FORMAT_VERSION)
            }
            None => Ok(()),
        }
    }

    pub fn clear_snapshot_origin(&self) -> Result<(), Error> {
        if self.has(origin::FILE) { self.remove_marker(origin::FILE) } else { Ok(()) }
    }

    pub fn import_record(&self) -> Option<String> {
        self.read_string(IMPORT_FILE).ok()?
    }

    pub fn clear_import_record(&self) -> Result<(), Error> {
        self.remove_marker(IMPORT_FILE)
    }

    fn write_format(&self, version: u32) -> Result<(), Error> {
        self.write(FORMAT, format!("{version}\n").as_bytes())
    }

    fn has(&self, name: &str) -> bool {
        self.disk.exists(&self.member.join(name))
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        let path = self.member.join(name);
        match self.disk.read(&path) {
            Ok(content) => Ok(Some(content)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(Error::Read { path, source }),
        }
    }

    fn read_string(&self, name: &str) -> Result<Option<String>, Error> {
        Ok(self.read(name)?.map(|content| String::from_utf8_lossy(&content).into_owned()))
    }

    fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        let value = self.read(name)?.map(|content| serde_json::from_slice(&content)).transpose();
        value.map_err(|error| Error::Read { path: self.member.join(name), source: error.into() })
    }

    fn write_json(&self, name: &str, value: &impl Serialize) -> Result<(), Error> {
        let content = serde_json::to_vec_pretty(value);
        self.write(name, &content.map_err(|error| Error::Write { path: self.member.join(name), source: error.into() })?)
    }

    /// Reads a file that contains two IDs.
    fn ids(&self, name: &str) -> Result<Option<(u64, u64)>, Error> {
        let id = |text| u64::from_str_radix(text, 16).ok();
        let content = self.read_string(name)?.unwrap_or_default();
        Ok(content.trim_end().split_once(' ').and_then(|(first, second)| id(first).zip(id(second))))
    }

    /// Replaces a marker file atomically and durably.
    fn write(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        let (path, temp_path) = (self.member.join(name), self.member.join(format!("{name}.tmp")));
        let written = match self.disk.read(&path) {
            // The content is unchanged, so skip the write, which would fail on a full disk. Still fsync, in case the
            // previous writer was killed before its fsync.
            Ok(found) if found == content => self.disk.open(&path).and_then(|file| file.sync_all()),
            _ => self
                .disk
                .write(&temp_path, content)
                .and_then(|file| file.sync_all())
                .and_then(|()| self.disk.rename(&temp_path, &path)),
        };
        written.and_then(|()| self.disk.sync_dir(&self.member)).map_err(|source| Error::Write { path, source })
    }

    /// Deletes a marker file durably, if it exists.
    fn remove_marker(&self, name: &str) -> Result<(), Error> {
        let path = self.member.join(name);
        let removed = match self.disk.remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.disk.sync_dir(&self.member),
        };
        removed.map_err(|source| Error::Write { path, source })
    }
}

/// Returns etcd's database in a data directory that has no store yet. Unlike [`DataDir::open`], it creates and locks
/// nothing.
pub fn database_to_import(data_dir: &Path) -> Option<PathBuf> {
    let member = data_dir.join(MEMBER);
    Some(member.join(ETCD_DATABASE))
        .filter(|database| marker::is_database(database) && !member.join(STORE_DIR).exists())
}

/// Returns the marker file that uses up `--force-new-cluster` in the directory `member`.
pub fn forced_marker(member: &Path) -> PathBuf {
    member.join(FORCED_FILE)
}

/// Deletes the old data of replaced members in the data directory `root`. Returns whether there was any.
pub fn remove_former(disk: &dyn Disk, root: &Path) -> io::Result<bool> {
    let former: Vec<String> = disk.list(root)?.into_iter().filter(|name| name.starts_with(FORMER_PREFIX)).collect();
    former.iter().try_for_each(|name| disk.remove_dir_all(&root.join(name)))?;
    Ok(!former.is_empty())
}

/// Lists a directory, ignoring `lost+found`. A missing directory counts as empty.
pub fn contents(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<String>> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => Ok(names?.into_iter().filter(|name| name != "lost+found").collect()),
    }
}

/// Removes a file or a directory.
fn remove(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if disk.list(path).is_ok() { disk.remove_dir_all(path) } else { disk.remove_file(path) }
}

/// Locks the directory `member` until the returned file is dropped. Returns `None` if another process has locked it.
fn lock(member: &Path) -> Result<Option<File>, Error> {
    let path = member.join("LOCK");
    let lock = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&path);
    let lock = lock.map_err(|source| Error::NotWritable { path: member.to_owned(), source })?;
    match rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(lock)),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
        Err(error) => Err(Error::NotWritable { path, source: error.into() }),
    }
}

/// Creates a directory and its missing parents with mode 0700, and fsyncs the directory entries. If a power failure
/// lost them, the member would bootstrap again, having forgotten its votes.
fn create(path: &Path) -> Result<(), Error> {
    use std::io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    let failed = |source| Error::Create { path: path.to_owned(), source };
    let missing =
        path.ancestors().take_while(|ancestor| !ancestor.as_os_str().is_empty() && !ancestor.exists()).count();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
    // Fsync the parent even if `path` existed: its creator may have been killed before the fsync.
    for parent in path.ancestors().skip(1).take(missing.max(1)) {
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        // The parent may be unreadable or, if `path` is a mount point, on a read-only file system that needs no fsync.
        if let Err(error) = File::open(parent).and_then(|parent| parent.sync_all())
            && !matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported | ReadOnlyFilesystem)
        {
            return Err(failed(error));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_dir_is_locked_until_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let held = DataDir::open(dir.path()).unwrap();
        assert!(matches!(DataDir::open(dir.path()), Err(Error::InUse(_))));
        drop(held);
        assert!(DataDir::open(dir.path()).is_ok());
    }

    #[test]
    fn data_dir_may_be_volume_root_with_lost_and_found() {
        let volume = tempfile::tempdir().unwrap();
        fs::create_dir(volume.path().join("lost+found")).unwrap();
        drop(DataDir::open(volume.path()).unwrap());
        assert!(DataDir::open(volume.path()).is_ok() && volume.path().join("lost+found").exists());
    }

    #[test]
    fn unfinished_restore_is_rejected_without_changes() {
        let dir = tempfile::tempdir().unwrap();
        let restoring = dir.path().join(RESTORING);
        fs::create_dir(&restoring).unwrap();
        assert!(matches!(DataDir::open(dir.path()), Err(Error::Restoring(_))));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        fs::rename(restoring, dir.path().join(MEMBER)).unwrap();
        assert!(DataDir::open(dir.path()).is_ok());
    }

    #[test]
    fn proxy_dir_is_rejected_only_if_it_has_cluster_file() {
        let dir = tempfile::tempdir().unwrap();
        let proxy = dir.path().join("proxy");
        fs::create_dir(&proxy).unwrap();
        fs::write(proxy.join("cluster.new"), "{").unwrap();
        assert!(DataDir::open(dir.path()).is_ok());
        fs::write(proxy.join("cluster"), "{}").unwrap();
        assert!(matches!(DataDir::open(dir.path()), Err(Error::Proxy(_))));
    }

    /// `/proc/self` can't be fsynced, like the parent of a volume mounted into a read-only image.
    #[test]
    fn create_tolerates_parent_that_cannot_be_fsynced() {
        create(Path::new("/proc/self/fd")).unwrap();
    }

    #[test]
    fn force_new_cluster_clears_removed_marker() {
        let dir = tempfile::tempdir().unwrap();
        let opened = DataDir::open(dir.path()).unwrap();
        opened.mark_removed().unwrap();
        assert!(opened.is_removed());
        opened.mark_forced([], Position::default()).unwrap();
        opened.clear_forced().unwrap();
        assert!(!opened.is_removed());
    }

    #[test]
    fn replacement_member_id_survives_restart() {
        let dir = tempfile::tempdir().unwrap();
        let opened = || DataDir::open(dir.path()).unwrap();
        let (successor, choose) =
            (|id| opened().successor(id).unwrap(), |id| opened().choose_successor(7, id).unwrap());
        assert_eq!((successor(7), choose(8), successor(7), choose(9)), (None, 8, Some(8), 8));
        // The ID recorded to replace member 7 doesn't apply to member 8, which may itself need replacing later.
        assert_eq!(successor(8), None);
    }

    #[test]
    fn newer_format_version_is_rejected_without_changes() {
        let dir = tempfile::tempdir().unwrap();
        let member = dir.path().join(MEMBER);
        fs::create_dir(&member).unwrap();
        fs::write(member.join(FORMAT), "3\n").unwrap();
        assert!(matches!(DataDir::open(dir.path()), Err(Error::Format { source: FormatError::Newer(3), .. })));
        assert_eq!(fs::read_dir(&member).unwrap().count(), 1);
        fs::remove_file(member.join(FORMAT)).unwrap();
        DataDir::open(dir.path()).unwrap().mark_initialized(Identity { cluster_id: 1, member_id: 1 }).unwrap();
        assert_eq!(fs::read_to_string(member.join(FORMAT)).unwrap(), "1\n");
    }

    #[test]
    fn leftover_outgoing_snapshots_are_deleted_at_startup() {
        let dir = tempfile::tempdir().unwrap();
        let [checkpoint, file] = ["member/outgoing-1-2", "member/outgoing-1-3.db"].map(|name| dir.path().join(name));
        fs::create_dir_all(&checkpoint).unwrap();
        fs::write(&file, "").unwrap();
        DataDir::open(dir.path()).unwrap().clean_up(|_, _| Ok(())).unwrap();
        assert!(!checkpoint.exists() && !file.exists());
    }
}
