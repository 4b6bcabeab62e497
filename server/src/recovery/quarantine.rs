//! Quarantines a replaced member's old data, which may be the only copy of some writes. It becomes a separate data
//! directory next to the new data, and is deleted when the disk fills up or the member is replaced again.

use std::io;
use std::path::Path;

use quorate_format::data_dir::FORMAT;
use quorate_machine::disk::Disk;
use quorate_machine::mark;
use quorate_member::data_dir::{self, DataDir, FORMER_PREFIX, TAKEOVER_FILE};

/// Moves the store and WAL files into quarantine, if there is enough free space. Idempotent, and resumes after a crash.
///
/// The directories themselves stay: each may be a mount point or a symlink, or have an unwritable parent.
pub fn move_aside(data_dir: &DataDir, former_id: u64, wal_dir: &Path) -> io::Result<()> {
    let (disk, root, store) = (data_dir.disk(), data_dir.root(), data_dir.store());
    let former = root.join(format!("{FORMER_PREFIX}{former_id:x}"));
    let unfinished = former.with_extension("part");
    if disk.exists(&former) {
        mark!("recovery: old data is already in quarantine");
        return Ok(());
    }
    if !disk.exists(&unfinished) {
        data_dir::remove_former(disk, root)?;
        if !disk.has_free_space(root, dir_size(disk, &store)? + dir_size(disk, wal_dir)?) {
            tracing::warn!(
                path = %store.display(),
                "not enough space to keep the old data of this member, which was replaced: deleting it"
            );
            return Ok(());
        }
    }
    let member = unfinished.join("member");
    move_files(disk, &store, &member.join("store"), |_| true)?;
    let is_wal_file = |name: &str| name.ends_with(".wal") || name == "synced.tmp";
    if let Err(error) = move_files(disk, wal_dir, &member.join("wal"), is_wal_file) {
        // The usual cause is a WAL on a different file system.
        tracing::warn!(path = %wal_dir.display(), %error, "cannot keep the old WAL of this member; the old store is kept");
    }
    if disk.exists(&data_dir.member().join(TAKEOVER_FILE)) {
        // These show that the WAL may have etcd's entries.
        move_files(disk, data_dir.member(), &member, |name| [FORMAT, TAKEOVER_FILE].contains(&name))?;
    }
    // Make the new directory entries durable, or a power failure could lose the moved files.
    disk.sync_dir(&member)?;
    disk.sync_dir(&unfinished)?;
    disk.rename(&unfinished, &former)?;
    disk.sync_dir(root)?;
    tracing::warn!(
        path = %former.display(),
        "kept the old data of this member, which was replaced; move this directory away if nothing is missing in the \
         cluster"
    );
    Ok(())
}

fn move_files(disk: &dyn Disk, from: &Path, to: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<()> {
    disk.create_dir(to)?;
    for name in data_dir::contents(disk, from)?.into_iter().filter(|name| is_wanted(name)) {
        disk.rename(&from.join(&name), &to.join(&name))?;
    }
    disk.sync_dir(to)
}

/// Returns the size of the files in a directory and below it.
pub(super) fn dir_size(disk: &dyn Disk, dir: &Path) -> io::Result<u64> {
    let (mut dirs, mut bytes) = (vec![dir.to_owned()], 0);
    while let Some(dir) = dirs.pop() {
        for path in data_dir::contents(disk, &dir)?.into_iter().map(|name| dir.join(name)) {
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

    fn read_quarantined(dir: &Path, former: &str, part: &str) -> String {
        fs::read_to_string(dir.join(former).join("member").join(part).join("0.wal")).unwrap()
    }

    #[test]
    fn old_data_is_kept_until_next_replacement() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, wal_dir) = (DataDir::open(dir.path()).unwrap(), dir.path().join("member/wal"));
        for (former_id, name) in [(10, "former-a"), (11, "former-b")] {
            fill(&data_dir.store(), name);
            fill(&wal_dir, name);
            move_aside(&data_dir, former_id, &wal_dir).unwrap();
            // Simulates a crash after the move, before the new member has started.
            fill(&data_dir.store(), "new");
            move_aside(&data_dir, former_id, &wal_dir).unwrap();
            assert_eq!(
                [read_quarantined(dir.path(), name, "store"), read_quarantined(dir.path(), name, "wal")],
                [name; 2]
            );
        }
        assert!(!dir.path().join("former-a").exists());
        let remove = || data_dir::remove_former(data_dir.disk(), dir.path()).unwrap();
        assert!(remove() && !remove());
    }

    #[test]
    fn quarantine_resumes_after_crash() {
        for moved in 0..3 {
            let dir = tempfile::tempdir().unwrap();
            let (data_dir, wal_dir) = (DataDir::open(dir.path()).unwrap(), dir.path().join("member/wal"));
            let unfinished = dir.path().join("former-a.part/member");
            fs::create_dir_all(&unfinished).unwrap();
            for (at, (original, name)) in
                [(data_dir.store(), "store"), (wal_dir.clone(), "wal")].into_iter().enumerate()
            {
                fill(&if at < moved { unfinished.join(name) } else { original }, name);
            }
            move_aside(&data_dir, 10, &wal_dir).unwrap();
            for name in ["store", "wal"] {
                assert_eq!(read_quarantined(dir.path(), "former-a", name), name, "after {moved} moves");
            }
        }
    }

    #[test]
    fn takeover_state_moves_with_old_data() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        fs::write(data_dir.member().join(TAKEOVER_FILE), "").unwrap();
        move_aside(&data_dir, 10, &dir.path().join("member/wal")).unwrap();
        assert!(dir.path().join("former-a/member/takeover").exists());
        assert_eq!(data_dir.takeover().unwrap(), None);
    }

    #[test]
    fn quarantine_keeps_wal_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(&dir.path().join("data")).unwrap();
        let (volume, link) = (dir.path().join("volume"), data_dir.member().join("wal"));
        fill(&volume, "old");
        std::os::unix::fs::symlink(&volume, &link).unwrap();
        move_aside(&data_dir, 10, &link).unwrap();
        assert_eq!(read_quarantined(data_dir.root(), "former-a", "wal"), "old");
        assert!(link.is_symlink() && fs::read_dir(&link).unwrap().next().is_none());
    }
}
