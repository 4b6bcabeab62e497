//! Quarantines a replaced member's old data, which may be the only copy of some writes. It becomes a separate data
//! directory next to the new data, and is deleted when the disk fills up or the member is replaced again.

use std::io;
use std::path::Path;

use quorate_machine::disk::Disk;
use quorate_member::data_folder::{self, DataFolder, FORMER};

/// Moves the store and WAL files into quarantine, if there is enough free space. Idempotent, and resumes after a crash.
///
/// The directories themselves stay: each may be a mount point or a symlink, or have an unwritable parent.
pub fn set_aside(folder: &DataFolder, former_id: u64, log: &Path) -> io::Result<()> {
    let (disk, root, store) = (folder.disk(), folder.root(), folder.store());
    let former = root.join(format!("{FORMER}{former_id:x}"));
    let unfinished = former.with_extension("part");
    if disk.exists(&former) {
        return Ok(());
    }
    if !disk.exists(&unfinished) {
        data_folder::remove_former(disk, root)?;
        if !disk.has_room(root, bytes(disk, &store)? + bytes(disk, log)?) {
            tracing::warn!(
                path = %store.display(),
                "not enough space to keep the old data of this member, which was replaced: deleting it"
            );
            return Ok(());
        }
    }
    let member = unfinished.join("member");
    move_files(disk, &store, &member.join("store"), |_| true)?;
    let is_of_log = |name: &str| name.ends_with(".wal") || name == "synced.tmp";
    if let Err(error) = move_files(disk, log, &member.join("wal"), is_of_log) {
        // The usual cause is a WAL on a different file system.
        tracing::warn!(path = %log.display(), %error, "cannot keep the old WAL of this member; the old store is kept");
    }
    // Make the new directory entries durable, or a power failure could lose the moved files.
    disk.sync_dir(&member)?;
    disk.sync_dir(&unfinished)?;
    disk.rename(&unfinished, &former)?;
    disk.sync_dir(root)?;
    tracing::warn!(
        path = %former.display(),
        "kept the old data of this member, which was replaced; move this directory away if nothing is missing in the cluster"
    );
    Ok(())
}

fn move_files(disk: &dyn Disk, from: &Path, to: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<()> {
    disk.create_dir(to)?;
    for name in data_folder::contents(disk, from)?.into_iter().filter(|name| is_wanted(name)) {
        disk.rename(&from.join(&name), &to.join(&name))?;
    }
    disk.sync_dir(to)
}

/// Returns the size of the files in a directory and below it.
fn bytes(disk: &dyn Disk, dir: &Path) -> io::Result<u64> {
    let (mut dirs, mut bytes) = (vec![dir.to_owned()], 0);
    while let Some(dir) = dirs.pop() {
        for path in data_folder::contents(disk, &dir)?.into_iter().map(|name| dir.join(name)) {
            match disk.list(&path) {
                Ok(_) => dirs.push(path),
                // Count a file that can't be opened as empty. It can still be moved.
                Err(_) => bytes += disk.open(&path).and_then(|file| file.size()).unwrap_or_default(),
            }
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn fill(dir: &Path, text: &str) {
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join("0.wal"), text).unwrap();
    }

    fn kept(dir: &Path, former: &str, part: &str) -> String {
        fs::read_to_string(dir.join(former).join("member").join(part).join("0.wal")).unwrap()
    }

    #[test]
    fn old_data_is_kept_until_next_replacement() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, log) = (DataFolder::open(dir.path()).unwrap(), dir.path().join("member/wal"));
        for (former_id, name) in [(10, "former-a"), (11, "former-b")] {
            fill(&folder.store(), name);
            fill(&log, name);
            set_aside(&folder, former_id, &log).unwrap();
            // Simulates a crash after the move, before the new member has started.
            fill(&folder.store(), "new");
            set_aside(&folder, former_id, &log).unwrap();
            assert_eq!([kept(dir.path(), name, "store"), kept(dir.path(), name, "wal")], [name; 2]);
        }
        assert!(!dir.path().join("former-a").exists());
        let remove = || data_folder::remove_former(folder.disk(), dir.path()).unwrap();
        assert!(remove() && !remove());
    }

    #[test]
    fn quarantine_resumes_after_crash() {
        for moved in 0..3 {
            let dir = tempfile::tempdir().unwrap();
            let (folder, log) = (DataFolder::open(dir.path()).unwrap(), dir.path().join("member/wal"));
            let unfinished = dir.path().join("former-a.part/member");
            fs::create_dir_all(&unfinished).unwrap();
            for (at, (place, name)) in [(folder.store(), "store"), (log.clone(), "wal")].into_iter().enumerate() {
                fill(&if at < moved { unfinished.join(name) } else { place }, name);
            }
            set_aside(&folder, 10, &log).unwrap();
            for name in ["store", "wal"] {
                assert_eq!(kept(dir.path(), "former-a", name), name, "after {moved} moves");
            }
        }
    }

    #[test]
    fn quarantine_keeps_wal_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(&dir.path().join("data")).unwrap();
        let (volume, link) = (dir.path().join("volume"), folder.member().join("wal"));
        fill(&volume, "old");
        std::os::unix::fs::symlink(&volume, &link).unwrap();
        set_aside(&folder, 10, &link).unwrap();
        assert_eq!(kept(folder.root(), "former-a", "wal"), "old");
        assert!(link.is_symlink() && fs::read_dir(&link).unwrap().next().is_none());
    }
}
