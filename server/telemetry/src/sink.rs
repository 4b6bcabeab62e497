//! Log outputs (sinks) and log rotation. A line that can't be written is dropped, because logging must never stall the
//! server.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use flate2::Compression;
use flate2::write::GzEncoder;
use parking_lot::Mutex;
use quorate_config::{LogOutput, LogRotation};
use rustix::fs::FileType;

use super::Error;
use super::journal::{self, Journal};
use super::line::Line;
use super::rotation::{self, GZIP_SUFFIX};

/// How long to wait for stderr or stdout to become writable.
const WRITE_TIMEOUT_MS: i32 = 50;
/// Largest write that can't block once a pipe is writable (`PIPE_BUF`).
const CHUNK_BYTES: usize = 4096;

pub(crate) enum Sink {
    Stderr,
    Stdout,
    Journal(Journal),
    File(Mutex<RotatedFile>),
}

impl Sink {
    pub(crate) fn open(output: &LogOutput, rotation: Option<LogRotation>) -> Result<Self, Error> {
        Ok(match output {
            LogOutput::Stderr => Self::Stderr,
            LogOutput::Stdout => Self::Stdout,
            LogOutput::Journal => Self::Journal(Journal::open(journal::SOCKET.as_ref()).map_err(Error::Journal)?),
            LogOutput::File(path) => {
                let opened = RotatedFile::open(path, rotation);
                let fail = |source| Error::Open { path: path.display().to_string(), source };
                Self::File(Mutex::new(opened.map_err(fail)?))
            }
        })
    }

    pub(crate) fn is_file(&self) -> bool {
        let is_file = |fd| rustix::fs::fstat(fd).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file());
        let (stderr, stdout) = (io::stderr(), io::stdout());
        match self {
            Self::Stderr | Self::Journal(_) => is_file(stderr.as_fd()),
            Self::Stdout => is_file(stdout.as_fd()),
            Self::File(_) => true,
        }
    }

    pub(crate) fn write(&self, line: &Line) {
        static STDERR_STALLED: AtomicBool = AtomicBool::new(false);
        static STDOUT_STALLED: AtomicBool = AtomicBool::new(false);
        let text = line.text.as_bytes();
        let to_stderr = || write_with_timeout(&mut io::stderr().lock(), &STDERR_STALLED, text);
        let _ = match self {
            Self::Stderr => to_stderr(),
            // If journald doesn't accept the line, it goes to standard error, as in etcd.
            Self::Journal(journal) => journal.write(line).or_else(|_| to_stderr()),
            Self::Stdout => write_with_timeout(&mut io::stdout().lock(), &STDOUT_STALLED, text),
            Self::File(file) => file.lock().write(text),
        };
    }
}

/// Writes a line to a pipe or terminal. If the reader stalls, fails after [`WRITE_TIMEOUT_MS`], because the calling
/// thread may also handle Raft heartbeats. While `stalled` is set, fails without waiting.
fn write_with_timeout(output: &mut (impl Write + AsFd), stalled: &AtomicBool, text: &[u8]) -> io::Result<()> {
    for chunk in text.chunks(CHUNK_BYTES) {
        let timeout_ms = if stalled.load(Ordering::Relaxed) { 0 } else { WRITE_TIMEOUT_MS };
        let mut pollfd = libc::pollfd { fd: output.as_fd().as_raw_fd(), events: libc::POLLOUT, revents: 0 };
        // SAFETY: the pointer refers to one `pollfd`, which outlives the call.
        unsafe { libc::poll(&raw mut pollfd, 1, timeout_ms) };
        // Check `revents` rather than the return value: after `EINTR`, the output may still be full.
        let is_full = pollfd.revents == 0;
        stalled.store(is_full, Ordering::Relaxed);
        if is_full {
            return Err(io::ErrorKind::TimedOut.into());
        }
        output.write_all(chunk)?;
    }
    output.flush()
}

const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;

/// Log file with size-based rotation.
pub(crate) struct RotatedFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    rotation: Option<LogRotation>,
}

impl RotatedFile {
    /// A new file is private, because log lines name keys and users.
    fn open(path: &Path, rotation: Option<LogRotation>) -> io::Result<Self> {
        // etcd creates the directory only for a rotated log.
        if let Some(dir) = rotation.and(path.parent()) {
            DirBuilder::new().recursive(true).mode(DIR_MODE).create(dir)?;
        }
        let file = OpenOptions::new().create(true).append(true).mode(FILE_MODE).open(path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { path: path.to_owned(), file, bytes, rotation })
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        let bytes = line.len() as u64;
        if let Some(rotation) = self.rotation
            && self.bytes > 0
            && self.bytes + bytes > rotation.max_size_bytes
        {
            // If rotation fails, for example with EMFILE, keep writing to this file and retry on the next line.
            let _ = self.rotate(rotation);
        }
        self.file.write_all(line)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Renames `name.log` to `name-<time>.log`, opens a new file, and deletes old files that exceed the limits.
    fn rotate(&mut self, rotation: LogRotation) -> io::Result<()> {
        let rotated = rotation::rename(&self.path, rotation)?;
        let permissions = self.file.metadata()?.permissions();
        *self = Self::open(&self.path, Some(rotation))?;
        // An administrator may have opened the log to a collector. Some file systems have no modes.
        let _ = self.file.set_permissions(permissions);
        if rotation.compresses && rotated.exists() {
            // Runs in the background, so that log lines don't wait.
            std::thread::Builder::new().name("log-compression".to_owned()).spawn(move || compress(&rotated))?;
        }
        rotation::delete_old(&self.path, rotation)
    }
}

/// Replaces a file with a gzipped copy. On failure the original stays, so no lines are lost.
fn compress(path: &Path) {
    let with_suffix = |suffix: &str| {
        let mut name = path.as_os_str().to_owned();
        name.push(suffix);
        PathBuf::from(name)
    };
    let part = with_suffix(".part");
    let written = || -> io::Result<()> {
        let mode = path.metadata()?.permissions().mode();
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&part)?;
        let mut file = GzEncoder::new(file, Compression::default());
        io::copy(&mut File::open(path)?, &mut file)?;
        file.finish()?.sync_all()?;
        std::fs::rename(&part, with_suffix(GZIP_SUFFIX))?;
        std::fs::remove_file(path)
    };
    if let Err(error) = written() {
        tracing::warn!(path = %path.display(), %error, "failed to compress an old log file");
        let _ = std::fs::remove_file(&part);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn stalled_log_reader_does_not_block_writer_and_can_resume() {
        let (mut reader, mut writer) = io::pipe().unwrap();
        let (stalled, line) = (AtomicBool::new(false), [b'x'; 1000]);
        let mut written = 0;
        while write_with_timeout(&mut writer, &stalled, &line).is_ok() {
            written += line.len();
        }
        let started = Instant::now();
        assert!((0..1000).all(|_| write_with_timeout(&mut writer, &stalled, &line).is_err()));
        assert!(started.elapsed() < Duration::from_secs(25), "each line has waited");
        reader.read_exact(&mut vec![0; written]).unwrap();
        write_with_timeout(&mut writer, &stalled, &line).unwrap();
    }

    #[test]
    fn rotated_log_gets_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("logs/etcd/etcd.log");
        let rotation = LogRotation {
            max_size_bytes: 10,
            max_age: None,
            max_backups: None,
            in_local_time: false,
            compresses: false,
        };
        RotatedFile::open(&path, Some(rotation)).unwrap().write(b"line").unwrap();
        assert_eq!(std::fs::read(path).unwrap(), b"line");
    }

    #[test]
    fn log_rotation_keeps_max_backups_and_unrelated_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        std::fs::write(dir.path().join("etcd-notes.log"), "not ours").unwrap();
        let rotation = LogRotation {
            max_size_bytes: 10,
            max_age: None,
            max_backups: Some(2),
            in_local_time: false,
            compresses: false,
        };
        let mut file = RotatedFile::open(&path, Some(rotation)).unwrap();
        let mut rotated = 0;
        while rotated < 4 {
            let before = file.bytes;
            file.write(b"12345678").unwrap();
            rotated += u32::from(before == 8);
        }
        let names: Vec<String> = std::fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
            .collect();
        assert!(names.len() <= 4 && names.contains(&"etcd.log".to_owned()), "{names:?}");
        assert!(names.contains(&"etcd-notes.log".to_owned()), "{names:?}");
    }

    #[test]
    fn rotation_loses_no_line_when_log_file_was_moved() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        let rotation = LogRotation {
            max_size_bytes: 10,
            max_age: None,
            max_backups: None,
            in_local_time: false,
            compresses: true,
        };
        let mut file = RotatedFile::open(&path, Some(rotation)).unwrap();
        file.write(b"12345678").unwrap();
        std::fs::rename(&path, dir.path().join("moved")).unwrap();
        file.write(b"next line").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"next line");
    }

    #[test]
    fn rotated_log_is_replaced_by_gzipped_copy() {
        let dir = tempfile::tempdir().unwrap();
        let old = dir.path().join("etcd-2026-01-02T03-04-05.678.log");
        std::fs::write(&old, "a line\n".repeat(1000)).unwrap();
        compress(&old);
        let packed = std::fs::read(dir.path().join("etcd-2026-01-02T03-04-05.678.log.gz")).unwrap();
        let mut text = String::new();
        Read::read_to_string(&mut flate2::read::GzDecoder::new(packed.as_slice()), &mut text).unwrap();
        assert_eq!(text, "a line\n".repeat(1000));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "the file itself is gone");
    }
}
