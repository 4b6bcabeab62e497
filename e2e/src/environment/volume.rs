//! File systems for tests of a full disk (ENOSPC), a read-only disk, or a disk that reports its size in an unusual way.
//! Each is mounted in its own mount namespace.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::Error;
use crate::environment::namespace;
use crate::process::Process;

static FILL_CHUNK: [u8; 1 << 20] = [1; 1 << 20];

/// A file system that exists as long as this value.
#[derive(Debug)]
pub struct Volume {
    /// Process that keeps the mount namespace open.
    holder: Process,
}

impl Volume {
    /// Creates an empty file system. `dir` receives the log of the process that keeps it mounted.
    pub async fn tmpfs(dir: &Path, megabytes: u32) -> Result<Volume, Error> {
        let setup = "mount -t tmpfs -o size=\"$1\"m,mode=700 tmpfs /mnt";
        let holder =
            namespace::hold("a volume", &["--mount"], setup, megabytes.to_string(), &dir.join("volume.log")).await?;
        Ok(Volume { holder })
    }

    /// Creates an empty file system that reports a size of 0, and no free blocks.
    pub async fn without_size(dir: &Path) -> Result<Volume, Error> {
        let setup = "mount -t ramfs -o mode=700 ramfs /mnt";
        let holder = namespace::hold("a ramfs", &["--mount"], setup, "", &dir.join("ramfs.log")).await?;
        Ok(Volume { holder })
    }

    /// Creates an ext4 file system on which all free blocks, about 1 GiB, are reserved for root. Needs root and loop
    /// devices.
    pub async fn reserved_for_root(dir: &Path) -> Result<Volume, Error> {
        let setup = r#"truncate --size=2G "$1" && mkfs.ext4 -q -m 50 -E lazy_itable_init,lazy_journal_init "$1" &&
            mount -o loop,noinit_itable "$1" /mnt &&
            fallocate --length $(($(stat --file-system --format '%a * %S' /mnt))) /mnt/filler"#;
        let (image, log) = (dir.join("ext4.img"), dir.join("ext4.log"));
        Ok(Volume { holder: namespace::hold("an ext4", &["--mount"], setup, image, &log).await? })
    }

    /// Bind-mounts `source` read-only. `dir` receives the log.
    pub async fn read_only(source: &Path, dir: &Path) -> Result<Volume, Error> {
        let setup = r#"mount --bind "$1" /mnt && mount -o remount,bind,ro /mnt"#;
        let holder =
            namespace::hold("a volume for reading", &["--mount"], setup, source, &dir.join("reading.log")).await?;
        Ok(Volume { holder })
    }

    /// Returns the path of the file system for this process and others of the same user.
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root/mnt", self.holder.pid().as_raw_nonzero()))
    }

    fn filler(&self) -> PathBuf {
        self.path().join("filler")
    }

    /// Fills all remaining space.
    pub fn fill(&self) -> Result<(), Error> {
        let filled = File::options().create(true).append(true).open(self.filler()).and_then(|mut file| {
            // The last writes are smaller, so that no space remains.
            for bytes in [FILL_CHUNK.len(), 4096, 1] {
                loop {
                    match file.write_all(&FILL_CHUNK[..bytes]) {
                        Ok(()) => {}
                        Err(error) if error.kind() == io::ErrorKind::StorageFull => break,
                        Err(error) => return Err(error),
                    }
                }
            }
            Ok(())
        });
        filled.map_err(Error::io("filling a volume"))
    }

    /// Frees the space that [`Volume::fill`] has used.
    pub fn free(&self) -> Result<(), Error> {
        std::fs::remove_file(self.filler()).map_err(Error::io("emptying a volume"))
    }
}
