//! Output files that have no name until they are complete, so that a killed command leaves no part of them behind.

use std::fs::{self, File};
use std::io::{self, Seek};
use std::os::fd::AsRawFd;
use std::path::Path;

use quorate_format::private_file;
use rustix::fs::{AtFlags, CWD, Mode, OFlags};

/// Creates an empty file with mode 0600, which [`link`] will name `path`. Removes what has that name. If the file
/// system has no unnamed files, like NFS, the file gets its name at once.
pub fn create(path: &Path) -> io::Result<File> {
    let named = private_file::create(path)?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match rustix::fs::open(dir, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR) {
        Ok(unnamed) => fs::remove_file(path).map(|()| unnamed.into()),
        Err(_) => Ok(named),
    }
}

/// Syncs a file from [`create`], and gives it its name.
pub fn link(mut file: &File, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    if rustix::fs::fstat(file)?.st_nlink > 0 {
        return Ok(());
    }
    let descriptor = format!("/proc/self/fd/{}", file.as_raw_fd());
    if rustix::fs::linkat(CWD, descriptor, CWD, path, AtFlags::SYMLINK_FOLLOW).is_ok() {
        // The link count is the file's own metadata.
        return file.sync_all();
    }
    // `/proc` isn't mounted, or the file system has no hard links.
    let mut copy = private_file::create(path)?;
    file.rewind()?;
    io::copy(&mut file, &mut copy)?;
    copy.sync_all()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn linked_file_is_complete_and_private_even_if_its_name_was_taken() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.db.part");
        for is_taken in [false, true] {
            let mut file = create(&path).unwrap();
            file.write_all(b"secret").unwrap();
            assert!(!path.exists());
            if is_taken {
                fs::write(&path, "other").unwrap();
            }
            link(&file, &path).unwrap();
            assert_eq!((fs::read(&path).unwrap(), path.metadata().unwrap().mode() & 0o777), (b"secret".into(), 0o600));
        }
    }
}
