//! `etcdctl snapshot`

use std::fs::{self, File};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{self, SHA256};
use indicatif::{ProgressBar, ProgressStyle};
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::globals::NO_TIMEOUT;
use quorate_client::go::{self, format_duration, format_size};
use quorate_client::output::{Json, write_line};
use quorate_client::{Client, Error, log};
use quorate_format::hex;
use quorate_proto::etcdserverpb::SnapshotRequest;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_restore::{sync_parent, unnamed};
use tokio::time::{Instant, timeout_at};

use super::uncached::UncachedWriter;
use crate::command::Setup;

const SHA256_BYTES: usize = 32;
/// The size of a database is a multiple of this. So the file's length shows whether a checksum follows the database.
const SECTOR_BYTES: u64 = 512;

#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Snapshot {
    /// Stores an etcd node backend snapshot to a given file
    Save {
        #[arg(value_name = "FILE")]
        args: Vec<String>,
    },
}

impl Snapshot {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let Snapshot::Save { args } = self;
        let [path] = args.as_slice() else {
            return Err(Failure::bad_args("snapshot save expects one argument <filename>"));
        };
        check_destination(path)?;
        let session = setup.session().await?;
        let interrupted = |text: String| Failure::new(ExitKind::Interrupted, text);
        let endpoints = session.globals.endpoint_list();
        let [endpoint] = endpoints.as_slice() else {
            let list = endpoints.join(" ");
            return Err(interrupted(format!("snapshot must be requested to one selected node, not multiple [{list}]")));
        };
        // Downloading a large database can take long, so there is a timeout only if the user sets one.
        let given = session.globals.command_timeout_given;
        let timeout = if given { session.globals.command_timeout } else { NO_TIMEOUT };
        let deadline = Instant::now() + timeout;
        let mut client =
            Client::open(&session.globals).await.map_err(|error| error.into_failure(ExitKind::Interrupted))?;
        let version = save(&mut client, endpoint, Path::new(path), deadline).await.map_err(interrupted)?;
        write_line(&format!("Snapshot saved at {path}"))?;
        if version.is_empty() { Ok(()) } else { write_line(&format!("Server version {version}")) }
    }
}

/// The final rename would replace a pipe, a device or a link, and leave the snapshot where nobody expects it.
fn check_destination(path: &str) -> Result<(), Failure> {
    let is_special = fs::symlink_metadata(path).is_ok_and(|existing| !existing.is_file() && !existing.is_dir());
    if is_special || path == "-" {
        return Err(Failure::bad_args(format!(
            "snapshot save writes only regular files, but {path} is a pipe, a device or a link; \
             `quorate-backup take` can encrypt and upload a snapshot"
        )));
    }
    Ok(())
}

/// Downloads the snapshot to a file next to `path`. Renames it to `path` when it is complete and synced.
async fn save(client: &mut Client, endpoint: &str, path: &Path, deadline: Instant) -> Result<String, String> {
    let part = PartFile::create(path)?;
    log::info("created temporary db file", vec![("path", Json::from(part.path.display().to_string()))]);
    log::info("fetching snapshot", vec![("endpoint", Json::from(endpoint))]);
    let start = Instant::now();
    let fetched = fetch(client, &part.file, deadline).await?;
    if fetched.bytes % SECTOR_BYTES != SHA256_BYTES as u64 {
        return Err(format!("sha256 checksum not found [bytes: {}]", fetched.bytes));
    }
    if fetched.computed != fetched.received {
        let (received, computed) = (hex(&fetched.received), hex(&fetched.computed));
        return Err(format!("sha256 checksum of the received snapshot is {computed}, the server sent {received}"));
    }
    unnamed::link(&part.file, &part.path).map_err(|error| format!("could not fsync snapshot: {error}"))?;
    let fields = vec![
        ("endpoint", Json::from(endpoint)),
        ("size", Json::from(format_size(fetched.bytes))),
        ("took", Json::from(format_duration(start.elapsed()))),
        ("etcd-version", Json::from(fetched.version.as_str())),
    ];
    log::info("fetched snapshot", fields);
    part.finish(path)?;
    log::info("saved", vec![("path", Json::from(path.display().to_string()))]);
    Ok(fetched.version)
}

/// The temporary `.part` file of a download. It gets that name when it is complete, and is deleted on drop unless it
/// has been renamed.
struct PartFile {
    path: PathBuf,
    file: File,
}

impl PartFile {
    fn create(destination: &Path) -> Result<Self, String> {
        let mut path = destination.as_os_str().to_owned();
        path.push(".part");
        let path = PathBuf::from(path);
        // A snapshot contains all keys and secrets, so only the owner may read it.
        let file = unnamed::create(&path).map_err(|error| {
            let shown = path.display();
            format!("could not open {shown} (open {shown}: {})", go::error_message(&error))
        })?;
        Ok(Self { path, file })
    }

    fn finish(&self, destination: &Path) -> Result<(), String> {
        fs::rename(&self.path, destination).and_then(|()| sync_parent(destination)).map_err(|error| {
            let (from, to) = (self.path.display(), destination.display());
            format!("could not rename {from} to {to} (rename {from} {to}: {})", go::error_message(&error))
        })
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        // After a rename there is nothing to remove.
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                log::warn("failed to clean up .part file", vec![("error", Json::from(error.to_string()))]);
            }
            _ => {}
        }
    }
}

/// Result of a download.
struct Download {
    /// Size of the file, including the checksum.
    bytes: u64,
    version: String,
    received: Vec<u8>,
    computed: Vec<u8>,
}

async fn fetch(client: &mut Client, file: &File, deadline: Instant) -> Result<Download, String> {
    let to_message = |error: Error| error.to_string();
    let timed_out = |_| Error::Deadline(None).to_string();
    let dial_deadline = client.deadline().min(deadline);
    let channel = client.channel_until(dial_deadline).await.map_err(to_message)?;
    let mut maintenance = MaintenanceClient::new(channel).max_decoding_message_size(client.max_recv_bytes());
    let opened = timeout_at(deadline, maintenance.snapshot(SnapshotRequest {})).await.map_err(timed_out)?;
    let mut stream = opened.map_err(|status| to_message(status.into()))?.into_inner();

    let mut out = BufWriter::new(UncachedWriter::new(file));
    let mut hasher = TrailingSha256::new();
    let mut bytes = 0;
    let mut version = String::new();
    let mut progress = None;
    while let Some(message) =
        timeout_at(deadline, stream.message()).await.map_err(timed_out)?.map_err(|status| to_message(status.into()))?
    {
        let length = message.blob.len() as u64;
        if version.is_empty() {
            version = message.version;
        }
        out.write_all(&message.blob).map_err(|error| format!("could not write snapshot: {error}"))?;
        hasher.update(&message.blob);
        bytes += length;
        progress.get_or_insert_with(|| progress_bar(message.remaining_bytes + length)).set_position(bytes);
    }
    if let Some(progress) = progress {
        progress.finish_and_clear();
    }
    out.flush().map_err(|error| format!("could not write snapshot: {error}"))?;
    let (received, computed) = hasher.finish();
    Ok(Download { bytes, version, received, computed })
}

/// Returns a progress bar, which is hidden if standard error isn't a terminal.
fn progress_bar(total_bytes: u64) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(total_bytes);
    let template = "{bar:40} {decimal_bytes}/{decimal_total_bytes} ({decimal_bytes_per_sec}, {eta} left)";
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// Hashes everything except the last 32 bytes, which are the hash that the server has sent.
struct TrailingSha256 {
    hasher: digest::Context,
    /// The last bytes received, up to 32. They may be the hash.
    tail: Vec<u8>,
}

impl TrailingSha256 {
    fn new() -> Self {
        Self { hasher: digest::Context::new(&SHA256), tail: Vec::new() }
    }

    fn update(&mut self, bytes: &[u8]) {
        if bytes.len() >= SHA256_BYTES {
            let (data, tail) = bytes.split_at(bytes.len() - SHA256_BYTES);
            self.hasher.update(&self.tail);
            self.hasher.update(data);
            self.tail = tail.to_vec();
            return;
        }
        self.tail.extend_from_slice(bytes);
        let surplus = self.tail.len().saturating_sub(SHA256_BYTES);
        self.hasher.update(&self.tail[..surplus]);
        self.tail.drain(..surplus);
    }

    /// Returns the hash that the server has sent, and the one computed from the data.
    fn finish(self) -> (Vec<u8>, Vec<u8>) {
        (self.tail, self.hasher.finish().as_ref().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailing_checksum_is_found_for_any_message_size() {
        let data: Vec<u8> = (0..=255).cycle().take(1000).collect();
        let mut file = data.clone();
        file.extend_from_slice(digest::digest(&SHA256, &data).as_ref());
        for piece in [1, 7, 31, 32, 33, 500, 2000] {
            let mut hasher = TrailingSha256::new();
            file.chunks(piece).for_each(|chunk| hasher.update(chunk));
            let (received, computed) = hasher.finish();
            assert_eq!(received, computed, "{piece}");
        }
    }

    #[test]
    fn only_regular_files_are_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let [file, link, pipe, new] =
            ["file", "link", "pipe", "new"].map(|name| format!("{}/{name}", dir.path().display()));
        fs::write(&file, "").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RUSR).unwrap();
        let accepted = [&file, &new, &link, &pipe, "/dev/null", "-"].map(|path| check_destination(path).is_ok());
        assert_eq!(accepted, [true, true, false, false, false, false]);
    }

    #[test]
    fn incomplete_part_file_is_deleted_on_drop() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.db");
        drop(PartFile::create(&path).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        let part = PartFile::create(&path).unwrap();
        unnamed::link(&part.file, &part.path).unwrap();
        part.finish(&path).unwrap();
        drop(part);
        assert!(path.exists());
    }
}
