//! Where lines go: a rotated file, or a stream.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use quorate_config::{AuditLog, LogRotation};
use quorate_telemetry::rotation;

/// Largest write to a pipe that no other writer can split.
const PIPE_BUF: usize = 4096;
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) enum Output {
    /// Opened anew for each batch, so that the file can be moved, truncated or deleted at any time.
    File { path: PathBuf, rotation: Option<LogRotation>, syncs: bool },
    /// Standard output, a named pipe or a device.
    Stream { file: File, awaits_reader: bool },
}

impl Output {
    pub(super) fn open(config: &AuditLog) -> io::Result<Self> {
        if config.path == Path::new(AuditLog::STDOUT) {
            // A duplicate, so that a stuck write doesn't hold the lock that the server's log needs.
            return Ok(Self::Stream { file: io::stdout().as_fd().try_clone_to_owned()?.into(), awaits_reader: false });
        }
        let path = match open_file(&config.path) {
            Ok(file) if !file.metadata()?.is_file() => {
                // If no reader has opened a named pipe, its contents end with this process.
                let awaits_reader = config.refuses_writes && file.metadata()?.file_type().is_fifo();
                return Ok(Self::Stream { file, awaits_reader });
            }
            // Rotation must rename the file, not a link to it.
            Ok(_) => fs::canonicalize(&config.path)?,
            // A member must be able to start on a full disk. The writer reports the error.
            Err(error) if error.kind() == ErrorKind::StorageFull => config.path.clone(),
            Err(error) => return Err(error),
        };
        // Without fsync, the page cache hides a stuck disk for a long time.
        Ok(Self::File { path, rotation: config.rotation, syncs: config.refuses_writes })
    }

    pub(super) fn file(&self) -> Option<PathBuf> {
        match self {
            Self::File { path, .. } => Some(path.clone()),
            Self::Stream { .. } => None,
        }
    }

    /// Writes the batch and empties it. After an error, the batch holds what remains to be written. After a
    /// rotation, `first_line` precedes it.
    pub(super) fn drain(&mut self, batch: &mut Vec<u8>, first_line: impl FnOnce() -> String) -> io::Result<()> {
        match self {
            Self::File { path, rotation, syncs } => {
                if let Some(rotation) = *rotation
                    && let Ok(size @ 1..) = path.metadata().map(|file| file.len())
                    && size + batch.len() as u64 > rotation.max_size_bytes
                {
                    rotation::rename(path, rotation)?;
                    batch.splice(..0, first_line().into_bytes());
                    rotation::delete_old(path, rotation)?;
                }
                append(open_file(path)?, batch, *syncs).map(|()| batch.clear())
            }
            Self::Stream { file, awaits_reader } => {
                let mut rest = batch.as_slice();
                let result = write_lines(file, &mut rest);
                let written = batch.len() - rest.len();
                batch.drain(..written);
                result.and_then(|()| if *awaits_reader { wait_until_read(file) } else { Ok(()) })
            }
        }
    }
}

/// Polls, because no event reports an empty pipe.
fn wait_until_read(pipe: &File) -> io::Result<()> {
    let started = Instant::now();
    while rustix::io::ioctl_fionread(pipe)? > 0 {
        thread::park_timeout(started.elapsed().min(MAX_POLL_INTERVAL));
    }
    Ok(())
}

fn open_file(path: &Path) -> io::Result<File> {
    // With read access, opening a named pipe doesn't wait for its reader.
    let open = || File::options().read(true).append(true).create(true).mode(0o600).open(path);
    match (open(), path.parent()) {
        (Err(error), Some(dir)) if error.kind() == ErrorKind::NotFound => {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            open()
        }
        (opened, _) => opened,
    }
}

/// Appends all lines or none, so that a full disk leaves no torn line.
fn append(mut file: File, lines: &[u8], syncs: bool) -> io::Result<()> {
    let size = file.metadata()?.len();
    let mut last = *b"\n";
    file.read_at(&mut last, size.saturating_sub(1))?;
    if last != *b"\n" {
        // A crash has torn the last line. It must not spoil the next one.
        file.write_all(b"\n")?;
    }
    let result = file.write_all(lines).and_then(|()| if syncs { file.sync_data() } else { Ok(()) });
    if result.is_err() {
        // If this fails too, the retry repeats some lines.
        let _ = file.set_len(size);
    }
    result
}

/// Writes whole lines where possible, because the server's log may share the pipe. Advances `rest`.
fn write_lines(stream: &mut File, rest: &mut &[u8]) -> io::Result<()> {
    while !rest.is_empty() {
        let chunk = &rest[..rest.len().min(PIPE_BUF)];
        let end = chunk.iter().rposition(|byte| *byte == b'\n').map_or(chunk.len(), |at| at + 1);
        match stream.write(&chunk[..end])? {
            0 => return Err(ErrorKind::WriteZero.into()),
            written => *rest = &rest[written..],
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn rotation_keeps_newest_lines_in_private_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/audit.log");
        let limits = LogRotation {
            max_size_bytes: 4,
            max_age: None,
            max_backups: Some(2),
            in_local_time: false,
            compresses: false,
        };
        let config = AuditLog { path: path.clone(), rotation: Some(limits), ..AuditLog::default() };
        let mut output = Output::open(&config).unwrap();
        for number in 1..=7 {
            output.drain(&mut format!("{number}\n").into_bytes(), String::new).unwrap();
        }
        let files = [vec![path.clone()], rotation::backups(&path).unwrap()].concat();
        let texts: Vec<String> = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
        assert_eq!(texts, ["7\n", "5\n6\n", "3\n4\n"]);
        assert!(files.iter().all(|file| file.metadata().unwrap().mode() & 0o777 == 0o600));
    }

    #[test]
    fn torn_line_does_not_spoil_the_next() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "{\"ti").unwrap();
        append(open_file(file.path()).unwrap(), b"{}\n", false).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "{\"ti\n{}\n");
    }
}
