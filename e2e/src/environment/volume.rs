//! File systems for tests of a full disk (ENOSPC), a hung or read-only disk, or a disk that reports its size in an
//! unusual way. Each is mounted in its own mount namespace.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::fs::{Dev, FallocateFlags, fallocate, statvfs};

use crate::Error;
use crate::environment::namespace;
use crate::kubernetes::sandbox::PATH;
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

    /// Creates an ext4 file system of 2 GiB on its own block device. The device is in memory, so that volumes don't
    /// delay each other. Needs root and loop devices.
    pub async fn block_device(dir: &Path) -> Result<Volume, Error> {
        let setup = r#"mount -t tmpfs tmpfs /mnt && truncate --size=2G "/mnt/$1" &&
            mkfs.ext4 -q -m 0 -N 16384 -J size=4 -E lazy_itable_init,lazy_journal_init "/mnt/$1" &&
            mount -o loop,noinit_itable,noatime "/mnt/$1" /mnt"#;
        // `mount` would reuse a loop device whose file has the same name.
        let name = format!("volume-{:x}", rand::random::<u64>());
        Ok(Volume { holder: namespace::hold("a block device", &["--mount"], setup, &name, &dir.join(&name)).await? })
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

    /// Fills all but `bytes` of the remaining space.
    pub fn fill_except(&self, bytes: u64) -> Result<(), Error> {
        let filled = File::create(self.filler()).and_then(|file| {
            let space = statvfs(self.path())?;
            Ok(fallocate(file, FallocateFlags::empty(), 0, (space.f_bavail * space.f_frsize).saturating_sub(bytes))?)
        });
        filled.map_err(Error::io("filling a volume"))
    }

    /// Returns the space that files use, without what the test has filled.
    pub fn used_bytes(&self) -> Result<u64, Error> {
        let space = statvfs(self.path()).map_err(io::Error::from).map_err(Error::io("measuring a volume"))?;
        let filled = self.filler().metadata().map_or(0, |filler| filler.len());
        Ok(((space.f_blocks - space.f_bfree) * space.f_frsize).saturating_sub(filled))
    }

    pub fn device(&self) -> Result<Dev, Error> {
        Ok(self.path().metadata().map_err(Error::io("finding the device of a volume"))?.dev())
    }

    /// Blocks all writes until the result is dropped. A process can't exit while it waits for a write.
    pub fn freeze(&self) -> Result<Frozen, Error> {
        // The shell unfreezes the volume when its stdin closes, even if this process is killed.
        let script = "fsfreeze --freeze . || exit; echo; read -r _; fsfreeze --unfreeze .";
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(self.path()).env("PATH", PATH).process_group(0);
        let frozen = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let frozen = frozen.map(Frozen).and_then(|mut frozen| {
            frozen.0.stdout.iter_mut().try_for_each(|stdout| stdout.read_exact(&mut [0]))?;
            Ok(frozen)
        });
        frozen.map_err(Error::io("running fsfreeze"))
    }

    /// Frees the space that the test has filled.
    pub fn free(&self) -> Result<(), Error> {
        std::fs::remove_file(self.filler()).map_err(Error::io("emptying a volume"))
    }
}

/// Keeps a volume frozen.
#[derive(Debug)]
pub struct Frozen(Child);

impl Drop for Frozen {
    fn drop(&mut self) {
        // This closes stdin first. It fails only if the shell is gone.
        let _ = self.0.wait();
    }
}
