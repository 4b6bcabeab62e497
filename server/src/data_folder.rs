//! The data folder of a member. Only one process at a time can use it.
//!
//! ```text
//! <data-dir>/member/wal/      the log in etcd's format (or in --wal-dir)
//! <data-dir>/member/store/    the store's RocksDB database; snapshots that are sent or received are next to it
//! <data-dir>/member/snap/     empty, unless etcd or etcdutl created the folder; the store is then imported from it
//! <data-dir>/member/importing exists while the database of etcd is imported
//! <data-dir>/member/reserve   reserves space for a full disk
//! <data-dir>/member/peers     the other members' peer URLs
//! <data-dir>/member/successor exists if the member has asked for its replacement while it was running
//! <data-dir>/member/lost      exists while a member that has lost a part of its state waits for its replacement
//! <data-dir>/member/LOCK      locked while a server runs
//! <data-dir>/former-<id>/     old data of a replaced member
//! <data-dir>/fixtures/        certificates of --auto-tls and --peer-auto-tls
//! ```

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use quorate_format::data_folder::{MEMBER, RESTORING};
use serde::{Deserialize, Serialize};

use crate::identity::Identity;
use crate::position::Position;

/// Prefix of the names of snapshots that are sent, and of other temporary copies of the store. Each start deletes what is left of them.
pub const OUTGOING: &str = "outgoing-";
/// File that exists if the member was removed from the cluster.
const REMOVED: &str = "removed";
/// File that exists if the member has ever had a log. Contains the ids of the cluster and the member.
const BEGUN: &str = "begun";
/// File that contains the peer URLs of the other members, one a line.
const PEERS: &str = "peers";
/// File that contains a [`Loss`] as JSON.
const LOST: &str = "lost";
/// File that contains the ids of the member and of its [`Successor`].
const SUCCESSOR: &str = "successor";
/// File that exists while the database of etcd is imported.
const IMPORTING: &str = "importing";
/// File that exists if `--force-new-cluster` was carried out, and was set at each start since then.
const FORCED: &str = "forced";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot write {}", path.display())]
    Mark { path: PathBuf, source: io::Error },
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot create the data folder {}", path.display())]
    Create { path: PathBuf, source: io::Error },
    #[error("the data folder {} is not writable by this user", path.display())]
    NotWritable { path: PathBuf, source: io::Error },
    #[error(
        "the data folder {} is in use by another process; stop that server, or give this one a folder of its own by --data-dir",
        .0.display()
    )]
    InUse(PathBuf),
    #[error("{} exists, so this data folder belongs to a proxy: start it with --discovery and --discovery-fallback=proxy again, or \
         use another --data-dir for this member", .0.display())]
    Proxy(PathBuf),
    #[error("{} exists: a restore into this data folder didn't finish, and must be repeated", .0.display())]
    Restoring(PathBuf),
    #[error("cannot clean up the data folder {}", path.display())]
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
    /// Whether the old data can be read. It may then be complete.
    #[serde(default)]
    pub is_readable: bool,
    /// The last log entry that is known to be committed.
    pub committed: Position,
    /// The last entry that the member still has, in its log or in its store.
    #[serde(default)]
    pub last: Position,
    /// Addresses at which the other members may be. Empty if nothing that can be read has them.
    pub peer_urls: Vec<String>,
}

/// The new member that replaces a running one. Its id is recorded before the others hear of it: they may replace this member although
/// its process ends before their answer. The next start would otherwise only learn that the member was removed.
pub struct Successor {
    id: OnceLock<u64>,
    record_new: Box<dyn Fn() -> Result<u64, Error> + Send + Sync>,
}

impl Successor {
    /// `recorded` is the id that an earlier process has chosen. `record_new` chooses one and records it.
    pub fn new(recorded: Option<u64>, record_new: impl Fn() -> Result<u64, Error> + Send + Sync + 'static) -> Self {
        Self { id: recorded.map_or_else(OnceLock::new, OnceLock::from), record_new: Box::new(record_new) }
    }

    /// Returns the id, if the others may have been asked for the replacement.
    pub fn id(&self) -> Option<u64> {
        self.id.get().copied()
    }

    /// Returns the id. The first call chooses and records it.
    pub fn choose(&self) -> Result<u64, Error> {
        if let Some(id) = self.id() {
            return Ok(id);
        }
        let id = (self.record_new)()?;
        Ok(*self.id.get_or_init(|| id))
    }
}

/// Permissions of all users except the owner.
const OF_OTHERS: u32 = 0o077;

/// The data folder of a member. It's locked until this value is dropped.
#[derive(Debug)]
pub struct DataFolder {
    member: PathBuf,
    _lock: File,
}

impl DataFolder {
    /// Opens `<data_dir>/member`, or creates it so that only its owner can read it. Refuses the folder of a proxy or of an unfinished restore.
    pub fn open(data_dir: &Path) -> Result<Self, Error> {
        let proxy = data_dir.join("proxy");
        // The folder alone is left by a process that ended before it was a proxy.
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
                "check file permission: the data folder is accessible to users other than its owner"
            );
        }
        let path = member.join("LOCK");
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(&path)
            .map_err(|source| Error::NotWritable { path: member.clone(), source })?;
        match rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(Error::InUse(data_dir.to_owned())),
            Err(error) => return Err(Error::NotWritable { path, source: error.into() }),
        }
        // Only etcd uses this folder, but tools that inspect a data folder expect it.
        create(&member.join("snap"))?;
        let folder = Self { member, _lock: lock };
        folder.remove_leftovers()?;
        Ok(folder)
    }

    pub fn store(&self) -> PathBuf {
        self.member.join("store")
    }

    /// Records that the member was removed. The cluster may not report this again, and the data must never be used again.
    pub fn mark_removed(&self) -> Result<(), Error> {
        self.mark(REMOVED, "")
    }

    /// Records that the member has a log, and its identity, and syncs the record. If the log is lost later, the member
    /// must not start as if it were new.
    pub fn mark_begun(&self, Identity { cluster_id, member_id }: Identity) -> Result<(), Error> {
        self.mark(BEGUN, &format!("{cluster_id:x} {member_id:x}\n"))
    }

    /// Returns the recorded identity. Returns `None` if the member has never started, or only with a release that didn't record it.
    pub fn identity(&self) -> Option<Identity> {
        self.ids(BEGUN).map(|(cluster_id, member_id)| Identity { cluster_id, member_id })
    }

    /// Returns the new member that replaces the member with this id.
    pub fn successor(&self, former_id: u64) -> Successor {
        let recorded = self.ids(SUCCESSOR).filter(|(former, _)| *former == former_id);
        let member = self.member.clone();
        Successor::new(recorded.map(|(_, id)| id), move || {
            let id: u64 = rand::random();
            mark(&member, SUCCESSOR, &format!("{former_id:x} {id:x}\n")).map(|()| id)
        })
    }

    /// Reads a file that contains two ids.
    fn ids(&self, name: &str) -> Option<(u64, u64)> {
        let note = fs::read_to_string(self.member.join(name)).ok()?;
        let (first, second) = note.trim_end().split_once(' ')?;
        let id = |text| u64::from_str_radix(text, 16).ok();
        Some((id(first)?, id(second)?))
    }

    /// Records that the member must not continue with its log and store, and syncs the record.
    pub fn note_loss(&self, loss: &Loss) -> Result<(), Error> {
        let note = serde_json::to_vec_pretty(loss).map_err(io::Error::other);
        let written = note.and_then(|note| replace(&self.member, LOST, &note));
        written.map_err(|source| Error::Mark { path: self.member.join(LOST), source })
    }

    /// Returns the recorded peer URLs of the other members. `None` if there is no record.
    pub fn peers(&self) -> Option<Vec<String>> {
        let text = fs::read_to_string(self.member.join(PEERS)).ok()?;
        Some(text.lines().map(str::to_owned).collect())
    }

    pub fn loss(&self) -> Result<Option<Loss>, Error> {
        let path = self.member.join(LOST);
        match fs::read(&path) {
            Ok(note) => serde_json::from_slice(&note).map_err(io::Error::from),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
        .map_err(|source| Error::Read { path, source })
    }

    /// Deletes the record of the loss, if there is one. Call this when the new member is ready.
    pub fn forget_loss(&self) -> Result<(), Error> {
        self.forget(LOST)
    }

    /// Deletes a file, if it exists, and syncs that.
    fn forget(&self, name: &str) -> Result<(), Error> {
        let path = self.member.join(name);
        let removed = match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => File::open(&self.member).and_then(|folder| folder.sync_all()),
        };
        removed.map_err(|source| Error::Mark { path, source })
    }

    /// Deletes the store, so that a new one can be created.
    pub fn remove_store(&self) -> Result<(), Error> {
        let path = self.store();
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::Tidy { path, source: error }),
            _ => Ok(()),
        }
    }

    fn mark(&self, name: &str, text: &str) -> Result<(), Error> {
        mark(&self.member, name, text)
    }

    /// Records that the member was made the only one of its cluster. The record is valid until a start without
    /// `--force-new-cluster`. Deletes the records of a loss, of a removal and of other members, which concern the former cluster: the
    /// next start would heed them.
    pub fn mark_forced(&self) -> Result<(), Error> {
        self.forget(LOST)?;
        self.forget(REMOVED)?;
        note_peers(&self.member, &[]);
        self.mark(FORCED, "")
    }

    pub fn was_forced(&self) -> bool {
        self.member.join(FORCED).exists()
    }

    pub fn forget_forced(&self) -> Result<(), Error> {
        let path = self.member.join(FORCED);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::Tidy { path, source: error }),
            _ => Ok(()),
        }
    }

    /// Records what an import of etcd's data needs if it is interrupted, and syncs the record.
    pub fn note_import(&self, note: &str) -> Result<(), Error> {
        self.mark(IMPORTING, note)
    }

    /// Returns the record of an unfinished import, if there is one.
    pub fn import_note(&self) -> Option<String> {
        fs::read_to_string(self.member.join(IMPORTING)).ok()
    }

    /// Deletes the record of an import, if there is one.
    pub fn forget_import(&self) -> Result<(), Error> {
        self.forget(IMPORTING)
    }

    pub fn has_begun(&self) -> bool {
        self.member.join(BEGUN).exists()
    }

    pub fn is_removed(&self) -> bool {
        self.member.join(REMOVED).exists()
    }

    /// Returns the path of the file that reserves space for a full disk.
    pub fn reserve(&self) -> PathBuf {
        self.member.join("reserve")
    }

    /// Returns the path for a temporary copy of the store. If a crash leaves the copy there, the next start deletes it.
    pub fn copy_of_store(&self) -> PathBuf {
        self.member.join(format!("{OUTGOING}checked"))
    }

    /// Returns the folder in which snapshots are received.
    pub fn member(&self) -> &Path {
        &self.member
    }

    /// Returns the path of etcd's own database file. It exists only if etcd or `etcdutl` created the folder.
    pub fn etcd_database(&self) -> PathBuf {
        self.member.join("snap").join("db")
    }

    /// Deletes snapshots that the previous process was sending when it ended.
    fn remove_leftovers(&self) -> Result<(), Error> {
        let failed = |source| Error::Tidy { path: self.member.clone(), source };
        for entry in std::fs::read_dir(&self.member).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if name.starts_with(OUTGOING) {
                let is_folder = entry.file_type().map_err(failed)?.is_dir();
                let remove = if is_folder { fs::remove_dir_all } else { fs::remove_file };
                remove(entry.path()).map_err(failed)?;
            }
        }
        Ok(())
    }
}

/// Records the peer URLs of the other members in `member`. Only logs a failure, because a member must also run on a full disk.
pub fn note_peers(member: &Path, peer_urls: &[String]) {
    let text: String = peer_urls.iter().map(|url| format!("{url}\n")).collect();
    if fs::read_to_string(member.join(PEERS)).is_ok_and(|recorded| recorded == text) {
        return;
    }
    if let Err(error) = replace(member, PEERS, text.as_bytes()) {
        tracing::warn!(%error, "cannot record the addresses of the other members");
    }
}

/// Writes and syncs a file in `folder`. After a crash, it has either its former content or the new one.
fn replace(folder: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let beside = folder.join(format!("{name}.tmp"));
    fs::write(&beside, content)?;
    File::open(&beside)?.sync_all()?;
    fs::rename(&beside, folder.join(name))?;
    File::open(folder)?.sync_all()
}

/// Writes and syncs a file in `folder`. Also syncs an existing file, because the process that wrote it may have been killed before
/// it synced.
fn mark(folder: &Path, name: &str, text: &str) -> Result<(), Error> {
    let path = folder.join(name);
    let made = match File::open(&path) {
        // Keeps a file with the right text. On a full disk, it could be truncated, and then not written again.
        Ok(file) if fs::read(&path).is_ok_and(|found| found == text.as_bytes()) => file.sync_all(),
        _ => File::create(&path).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()
        }),
    };
    made.and_then(|()| File::open(folder)?.sync_all()).map_err(|source| Error::Mark { path, source })
}

/// Creates a folder that only its owner can read, and its missing parents. Makes their names durable: if a power failure took them, the member
/// would start as a new one, and would have forgotten its votes.
fn create(path: &Path) -> Result<(), Error> {
    use std::io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    let failed = |source| Error::Create { path: path.to_owned(), source };
    let missing = path.ancestors().take_while(|folder| !folder.as_os_str().is_empty() && !folder.exists()).count();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
    // Also syncs the name of an existing folder, because the process that created it may have been killed before it did so.
    for parent in path.ancestors().skip(1).take(missing.max(1)) {
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        // A folder can be writable without being readable. If a volume is mounted at `path`, its parent belongs to another file system.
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

    /// For example, a volume is mounted there in an image that can't be written. The parent of this one is such a folder too.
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
        let successor = |former_id| DataFolder::open(dir.path()).unwrap().successor(former_id);
        assert_eq!(successor(7).id(), None);
        let id = successor(7).choose().unwrap();
        assert_eq!((successor(7).id(), successor(7).choose().unwrap()), (Some(id), id));
        // The new member may have to be replaced too.
        assert_eq!(successor(id).id(), None);
    }

    #[test]
    fn snapshots_on_their_way_out_at_a_crash_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let [folder, file] = ["member/outgoing-1-2", "member/outgoing-1-3.db"].map(|name| dir.path().join(name));
        fs::create_dir_all(&folder).unwrap();
        fs::write(&file, "").unwrap();
        DataFolder::open(dir.path()).unwrap();
        assert!(!folder.exists() && !file.exists());
    }
}
