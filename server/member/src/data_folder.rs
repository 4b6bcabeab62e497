//! The data directory of a member, and the small files in which it records its state. Only one process at a time can use it.
//! docs/data-directory.md lists all files.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_format::data_folder::{FORMAT, FORMAT_VERSION, FormatError, MEMBER, RESTORING, check_format};
use quorate_format::position::Position;
use quorate_machine::disk::{Disk, RealDisk};
use serde::{Deserialize, Serialize};

use crate::identity::Identity;

/// Prefix of the names of snapshots that are sent, and of other temporary copies of the store. Each start deletes what is left of them.
pub const OUTGOING: &str = "outgoing-";
/// Prefix of the names of directories with the old data of a replaced member.
pub const FORMER: &str = "former-";
const ETCD_DATABASE: &str = "snap/db";
const STORE: &str = "store";
/// File that exists if the member was removed from the cluster.
const REMOVED: &str = "removed";
/// File that exists if the member has ever had a log. Contains the ids of the cluster and the member.
const BEGUN: &str = "begun";
/// File that contains the peer URLs of the other members, one a line.
const PEERS: &str = "peers";
/// File that contains a [`Loss`] as JSON.
const LOST: &str = "lost";
/// File that contains the ids of the member and of the new member that replaces it.
const SUCCESSOR: &str = "successor";
/// File that exists while the database of etcd is imported.
const IMPORTING: &str = "importing";
/// File that exists if `--force-new-cluster` was carried out, and was set at each start since then.
const FORCED: &str = "forced";
/// File that exists if `--force-new-cluster` was ever carried out.
const EVER_FORCED: &str = "ever-forced";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot write {}", path.display())]
    Mark { path: PathBuf, source: io::Error },
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot create the data directory {}", path.display())]
    Create { path: PathBuf, source: io::Error },
    #[error("the data directory {} is not writable by this user", path.display())]
    NotWritable { path: PathBuf, source: io::Error },
    #[error(
        "the data directory {} is in use by another process; stop that server, or give this one a directory of its own by --data-dir",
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
    Tidy { path: PathBuf, source: io::Error },
}

/// Record that a member has lost a part of its state, and must be replaced by a new member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub reason: String,
    pub cluster_id: u64,
    pub former_id: u64,
    /// Id of the new member.
    pub id: u64,
    /// Whether the loss was found while the member was running.
    #[serde(default)]
    pub is_readable: bool,
    /// Whether the record holds although the data may look whole. Release 90d04af5 didn't write this field.
    #[serde(default)]
    pub is_final: bool,
    /// The last log entry that is known to be committed.
    pub committed: Position,
    /// The last entry that the member still has, in its log or in its store.
    #[serde(default)]
    pub last: Position,
    /// Addresses at which the other members may be. Empty if nothing that can be read has them.
    pub peer_urls: Vec<String>,
}

/// Permissions of all users except the owner.
const OF_OTHERS: u32 = 0o077;

/// The data directory of a member. It's locked until all clones are dropped.
#[derive(Clone)]
pub struct DataFolder {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    member: PathBuf,
    _lock: Option<Arc<File>>,
}

impl DataFolder {
    /// Opens `<data_dir>/member`, or creates it so that only its owner can read it. Refuses the directory of a proxy, of an unfinished restore
    /// or of a newer format.
    pub fn open(data_dir: &Path) -> Result<Self, Error> {
        let proxy = data_dir.join("proxy");
        // The directory alone is left by a process that ended before it was a proxy.
        if proxy.join("cluster").exists() {
            return Err(Error::Proxy(proxy));
        }
        let (member, restoring) = (data_dir.join(MEMBER), data_dir.join(RESTORING));
        if restoring.exists() && !member.exists() {
            return Err(Error::Restoring(restoring));
        }
        create(&member)?;
        if fs::metadata(data_dir).is_ok_and(|folder| folder.mode() & OF_OTHERS != 0) {
            tracing::warn!(
                path = %data_dir.display(),
                "check file permission: the data directory is accessible to users other than its owner"
            );
        }
        let folder = Self::on(Arc::new(RealDisk::default()), data_dir)?;
        let lock = lock(&member)?.ok_or_else(|| Error::InUse(data_dir.to_owned()))?;
        // Only etcd uses this directory, but tools that inspect a data directory expect it.
        create(&member.join("snap"))?;
        Ok(Self { _lock: Some(Arc::new(lock)), ..folder })
    }

    /// Opens the data directory on any disk, without a lock. Refuses a newer format, and changes nothing.
    pub fn on(disk: Arc<dyn Disk>, data_dir: &Path) -> Result<Self, Error> {
        let folder = Self { disk, root: data_dir.to_owned(), member: data_dir.join(MEMBER), _lock: None };
        let format = folder.read(FORMAT).map_err(|error| match error {
            Error::Read { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Error::NotWritable { path: folder.member.clone(), source }
            }
            error => error,
        })?;
        let checked = format.map_or(Ok(()), |content| check_format(&content));
        checked.map_err(|source| Error::Format { path: data_dir.to_owned(), source })?;
        Ok(folder)
    }

    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Returns `--data-dir`.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the directory in which snapshots are received.
    pub fn member(&self) -> &Path {
        &self.member
    }

    pub fn store(&self) -> PathBuf {
        self.member.join(STORE)
    }

    /// Returns the path of the file that reserves space for a full disk.
    pub fn reserve(&self) -> PathBuf {
        self.member.join("reserve")
    }

    /// Returns the path for a temporary copy of the store. If a crash leaves the copy there, the next start deletes it.
    pub fn copy_of_store(&self) -> PathBuf {
        self.member.join(format!("{OUTGOING}checked"))
    }

    /// Returns the path of etcd's own database file. It exists only if etcd or `etcdutl` created the directory.
    pub fn etcd_database(&self) -> PathBuf {
        self.member.join(ETCD_DATABASE)
    }

    pub fn has_store(&self) -> bool {
        self.has(STORE)
    }

    /// Deletes the store's files, so that a new store can be created. Keeps its directory, which may be a volume.
    pub fn clear_store(&self) -> Result<(), Error> {
        let path = self.store();
        let cleared = contents(self.disk(), &path).and_then(|names| {
            names.iter().try_for_each(|name| remove(self.disk(), &path.join(name)))?;
            if names.is_empty() { Ok(()) } else { self.disk.sync_dir(&path) }
        });
        cleared.map_err(|source| Error::Tidy { path, source })
    }

    /// Deletes snapshots that the previous process was sending when it ended. `tidy_incoming` does so for those that it was receiving.
    pub fn tidy(&self, tidy_incoming: impl FnOnce(&dyn Disk, &Path) -> io::Result<()>) -> Result<(), Error> {
        let tidied = self.disk.list(&self.member).and_then(|names| {
            let mut outgoing = names.iter().filter(|name| name.starts_with(OUTGOING));
            outgoing.try_for_each(|name| remove(self.disk(), &self.member.join(name)))?;
            tidy_incoming(self.disk(), &self.member)
        });
        tidied.map_err(|source| Error::Tidy { path: self.member.clone(), source })
    }

    /// Checks that a new log can be created in `log`, and a new store in its place.
    pub fn check_writable(&self, log: &Path) -> Result<(), Error> {
        for dir in [&self.member, &self.store(), log] {
            // A missing directory is created in its parent.
            let dir = dir.ancestors().find(|dir| self.disk.exists(dir)).unwrap_or(&self.member);
            let probe = dir.join("probe.tmp");
            let written = self.disk.write(&probe, b"probe").and_then(|file| file.sync_all());
            let removed = self.disk.remove_file(&probe);
            written.and(removed).map_err(|source| Error::Mark { path: probe, source })?;
        }
        Ok(())
    }

    /// Records that the member has a log, and its identity. If the log is lost later, the member must not start as if it were new.
    pub fn mark_begun(&self, Identity { cluster_id, member_id }: Identity) -> Result<(), Error> {
        // A directory without the mark has version 1 too, and a member must also start on a full disk.
        if !self.has(FORMAT)
            && let Err(error) = self.write(FORMAT, format!("{FORMAT_VERSION}\n").as_bytes())
        {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot record the format version");
        }
        self.write(BEGUN, format!("{cluster_id:x} {member_id:x}\n").as_bytes())
    }

    pub fn has_begun(&self) -> bool {
        self.has(BEGUN)
    }

    /// Returns the recorded identity. Returns `None` if the member has never started, or only with a release that didn't record it.
    pub fn identity(&self) -> Result<Option<Identity>, Error> {
        Ok(self.ids(BEGUN)?.map(|(cluster_id, member_id)| Identity { cluster_id, member_id }))
    }

    /// Records that the member was removed. The cluster may not report this again, and the data must never be used again.
    pub fn mark_removed(&self) -> Result<(), Error> {
        self.write(REMOVED, b"")
    }

    pub fn is_removed(&self) -> bool {
        self.has(REMOVED)
    }

    /// Returns the id of the new member, if the others may have been asked to replace the member `former_id`.
    pub fn successor(&self, former_id: u64) -> Result<Option<u64>, Error> {
        Ok(self.ids(SUCCESSOR)?.filter(|(former, _)| *former == former_id).map(|(_, id)| id))
    }

    /// Records the id of the new member before the others hear of it: they may replace this member although its process ends before their
    /// answer. The next start would otherwise only learn that the member was removed.
    pub fn note_successor(&self, former_id: u64, id: u64) -> Result<(), Error> {
        self.write(SUCCESSOR, format!("{former_id:x} {id:x}\n").as_bytes())
    }

    /// Records `proposed` as the id of the new member, unless an id is recorded already. Returns the recorded one.
    pub fn choose_successor(&self, former_id: u64, proposed: u64) -> Result<u64, Error> {
        let id = self.successor(former_id)?.unwrap_or(proposed);
        self.note_successor(former_id, id).map(|()| id)
    }

    /// Records that the member must not continue with its log and store.
    pub fn note_loss(&self, loss: &Loss) -> Result<(), Error> {
        let note = serde_json::to_vec_pretty(loss);
        self.write(LOST, &note.map_err(|error| Error::Mark { path: self.member.join(LOST), source: error.into() })?)
    }

    pub fn loss(&self) -> Result<Option<Loss>, Error> {
        let loss = self.read(LOST)?.map(|note| serde_json::from_slice(&note)).transpose();
        loss.map_err(|error| Error::Read { path: self.member.join(LOST), source: error.into() })
    }

    /// Deletes the record of the loss, if there is one.
    pub fn forget_loss(&self) -> Result<(), Error> {
        self.forget(LOST)
    }

    /// Records the peer URLs of the other members. Only logs a failure, because a member must also run on a full disk.
    pub fn note_peers(&self, peer_urls: &[String]) {
        if self.peers().is_some_and(|recorded| recorded == peer_urls) {
            return;
        }
        let text: String = peer_urls.iter().map(|url| format!("{url}\n")).collect();
        if let Err(error) = self.write(PEERS, text.as_bytes()) {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot record the addresses of the other members"
            );
        }
    }

    /// Returns the recorded peer URLs of the other members. `None` if there is no record that can be read.
    pub fn peers(&self) -> Option<Vec<String>> {
        Some(self.read_text(PEERS).ok()??.lines().map(str::to_owned).collect())
    }

    /// Records that the member was made the only one of its cluster. Deletes the records of a loss, of a removal and of other members, which
    /// concern the former cluster: the next start would heed them.
    pub fn mark_forced(&self) -> Result<(), Error> {
        self.write(EVER_FORCED, b"")?;
        for name in [LOST, REMOVED, SUCCESSOR] {
            self.forget(name)?;
        }
        self.note_peers(&[]);
        self.write(FORCED, b"")
    }

    /// Returns whether `--force-new-cluster` was carried out, and was set at each start since then.
    pub fn was_forced(&self) -> bool {
        self.has(FORCED)
    }

    pub fn was_ever_forced(&self) -> bool {
        self.has(EVER_FORCED)
    }

    pub fn forget_forced(&self) -> Result<(), Error> {
        if self.was_forced() { self.forget(FORCED) } else { Ok(()) }
    }

    /// Records what an import of etcd's data needs if it is interrupted.
    pub fn note_import(&self, note: &str) -> Result<(), Error> {
        self.write(IMPORTING, note.as_bytes())
    }

    /// Returns the record of an unfinished import, if there is one.
    pub fn import_note(&self) -> Option<String> {
        self.read_text(IMPORTING).ok()?
    }

    /// Deletes the record of an import, if there is one.
    pub fn forget_import(&self) -> Result<(), Error> {
        self.forget(IMPORTING)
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

    fn read_text(&self, name: &str) -> Result<Option<String>, Error> {
        Ok(self.read(name)?.map(|content| String::from_utf8_lossy(&content).into_owned()))
    }

    /// Reads a file that contains two ids.
    fn ids(&self, name: &str) -> Result<Option<(u64, u64)>, Error> {
        let id = |text| u64::from_str_radix(text, 16).ok();
        let note = self.read_text(name)?.unwrap_or_default();
        Ok(note.trim_end().split_once(' ').and_then(|(first, second)| id(first).zip(id(second))))
    }

    /// Writes and syncs a file. After a crash, it has either its former content or the new one.
    fn write(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        let (path, beside) = (self.member.join(name), self.member.join(format!("{name}.tmp")));
        let written = match self.disk.read(&path) {
            // A full disk has no space for a copy. The process that wrote the file may have been killed before it synced.
            Ok(found) if found == content => self.disk.open(&path).and_then(|file| file.sync_all()),
            _ => self
                .disk
                .write(&beside, content)
                .and_then(|file| file.sync_all())
                .and_then(|()| self.disk.rename(&beside, &path)),
        };
        written.and_then(|()| self.disk.sync_dir(&self.member)).map_err(|source| Error::Mark { path, source })
    }

    /// Deletes a file, if it exists, and syncs that.
    fn forget(&self, name: &str) -> Result<(), Error> {
        let path = self.member.join(name);
        let removed = match self.disk.remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.disk.sync_dir(&self.member),
        };
        removed.map_err(|source| Error::Mark { path, source })
    }
}

/// Returns etcd's database in a data directory that has no store yet. Unlike [`DataFolder::open`], it creates and locks nothing.
pub fn database_to_import(data_dir: &Path) -> Option<PathBuf> {
    let member = data_dir.join(MEMBER);
    Some(member.join(ETCD_DATABASE)).filter(|database| database.exists() && !member.join(STORE).exists())
}

/// Deletes the old data of replaced members in the data directory `root`. Returns whether there was any.
pub fn remove_former(disk: &dyn Disk, root: &Path) -> io::Result<bool> {
    let former: Vec<String> = disk.list(root)?.into_iter().filter(|name| name.starts_with(FORMER)).collect();
    former.iter().try_for_each(|name| disk.remove_dir_all(&root.join(name)))?;
    Ok(!former.is_empty())
}

/// Returns the names in a directory that may be missing, or may be the root of a volume.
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

/// Creates a directory that only its owner can read, and its missing parents. Makes their names durable: if a power failure took them, the member
/// would start as a new one, and would have forgotten its votes.
fn create(path: &Path) -> Result<(), Error> {
    use std::io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    let failed = |source| Error::Create { path: path.to_owned(), source };
    let missing = path.ancestors().take_while(|folder| !folder.as_os_str().is_empty() && !folder.exists()).count();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
    // Also syncs the name of an existing directory, because the process that created it may have been killed before it did so.
    for parent in path.ancestors().skip(1).take(missing.max(1)) {
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        // A directory can be writable without being readable. If a volume is mounted at `path`, its parent belongs to another file system.
        // If that can't be written, it needs no sync.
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
    fn a_folder_in_use_is_refused_and_free_again_afterwards() {
        let dir = tempfile::tempdir().unwrap();
        let held = DataFolder::open(dir.path()).unwrap();
        assert!(matches!(DataFolder::open(dir.path()), Err(Error::InUse(_))));
        drop(held);
        assert!(DataFolder::open(dir.path()).is_ok());
    }

    #[test]
    fn a_volume_is_a_data_folder() {
        let volume = tempfile::tempdir().unwrap();
        fs::create_dir(volume.path().join("lost+found")).unwrap();
        drop(DataFolder::open(volume.path()).unwrap());
        assert!(DataFolder::open(volume.path()).is_ok() && volume.path().join("lost+found").exists());
    }

    #[test]
    fn the_folder_of_an_unfinished_restore_is_refused_and_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let restoring = dir.path().join(RESTORING);
        fs::create_dir(&restoring).unwrap();
        assert!(matches!(DataFolder::open(dir.path()), Err(Error::Restoring(_))));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        fs::rename(restoring, dir.path().join(MEMBER)).unwrap();
        assert!(DataFolder::open(dir.path()).is_ok());
    }

    #[test]
    fn only_the_folder_of_a_complete_proxy_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let proxy = dir.path().join("proxy");
        fs::create_dir(&proxy).unwrap();
        fs::write(proxy.join("cluster.new"), "{").unwrap();
        assert!(DataFolder::open(dir.path()).is_ok());
        fs::write(proxy.join("cluster"), "{}").unwrap();
        assert!(matches!(DataFolder::open(dir.path()), Err(Error::Proxy(_))));
    }

    /// For example, a volume is mounted there in an image that can't be written. The parent of this one is such a directory too.
    #[test]
    fn a_folder_whose_parent_cannot_be_synced_is_used() {
        create(Path::new("/proc/self/fd")).unwrap();
    }

    #[test]
    fn a_removed_member_that_became_a_cluster_of_its_own_is_not_removed_any_more() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path()).unwrap();
        folder.mark_removed().unwrap();
        assert!(folder.is_removed());
        folder.mark_forced().unwrap();
        folder.forget_forced().unwrap();
        assert!(!folder.is_removed());
    }

    #[test]
    fn the_next_start_knows_by_which_member_this_one_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let folder = || DataFolder::open(dir.path()).unwrap();
        let (successor, choose) =
            (|id| folder().successor(id).unwrap(), |id| folder().choose_successor(7, id).unwrap());
        assert_eq!((successor(7), choose(8), successor(7), choose(9)), (None, 8, Some(8), 8));
        // The new member may have to be replaced too.
        assert_eq!(successor(8), None);
    }

    #[test]
    fn a_newer_format_is_refused_before_anything_is_created() {
        let dir = tempfile::tempdir().unwrap();
        let member = dir.path().join(MEMBER);
        fs::create_dir(&member).unwrap();
        fs::write(member.join(FORMAT), "2\n").unwrap();
        assert!(matches!(DataFolder::open(dir.path()), Err(Error::Format { source: FormatError::Newer(2), .. })));
        assert_eq!(fs::read_dir(&member).unwrap().count(), 1);
        fs::remove_file(member.join(FORMAT)).unwrap();
        DataFolder::open(dir.path()).unwrap().mark_begun(Identity { cluster_id: 1, member_id: 1 }).unwrap();
        assert_eq!(fs::read_to_string(member.join(FORMAT)).unwrap(), "1\n");
    }

    #[test]
    fn snapshots_on_their_way_out_at_a_crash_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let [folder, file] = ["member/outgoing-1-2", "member/outgoing-1-3.db"].map(|name| dir.path().join(name));
        fs::create_dir_all(&folder).unwrap();
        fs::write(&file, "").unwrap();
        DataFolder::open(dir.path()).unwrap().tidy(|_, _| Ok(())).unwrap();
        assert!(!folder.exists() && !file.exists());
    }
}
