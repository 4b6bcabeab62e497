//! Names and retention of rotated files, for the server's log and the audit log.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use quorate_config::LogRotation;

/// Suffix of compressed log files.
pub(crate) const GZIP_SUFFIX: &str = ".gz";

/// Renames `name.log` to `name-<time>.log`, and returns the new path.
pub fn rename(path: &Path, rotation: LogRotation) -> io::Result<PathBuf> {
    let (prefix, extension) = name_parts(path);
    let zone = if rotation.in_local_time { TimeZone::system() } else { TimeZone::UTC };
    let mut time = Timestamp::now().to_zoned(zone);
    let rotated = loop {
        let rotated = path.with_file_name(format!("{prefix}{}{extension}", time.strftime("%Y-%m-%dT%H-%M-%S%.3f")));
        if !rotated.exists() {
            break rotated;
        }
        time += Duration::from_millis(1);
    };
    match fs::rename(path, &rotated) {
        // Another process has moved the file, or an earlier rotation failed after this step.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(rotated),
        renamed => renamed.map(|()| rotated),
    }
}

/// Deletes the rotated files of `path` that exceed the limits.
pub fn delete_old(path: &Path, rotation: LogRotation) -> io::Result<()> {
    for (at, backup) in backups(path)?.iter().enumerate() {
        // The compression may have replaced the file.
        let Ok(modified) = fs::metadata(backup).and_then(|file| file.modified()) else { continue };
        let too_many = rotation.max_backups.is_some_and(|max| at >= max);
        if too_many || rotation.max_age.is_some_and(|max| modified.elapsed().unwrap_or_default() > max) {
            fs::remove_file(backup)?;
        }
    }
    Ok(())
}

/// Returns the rotated files of `path`, newest first.
pub fn backups(path: &Path) -> io::Result<Vec<PathBuf>> {
    let (prefix, extension) = name_parts(path);
    let is_backup = |name: &str| {
        let name = name.strip_suffix(GZIP_SUFFIX).unwrap_or(name);
        name.strip_prefix(&prefix).and_then(|rest| rest.strip_suffix(&extension)).is_some_and(is_timestamp)
    };
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut backups: Vec<PathBuf> = fs::read_dir(dir)?
        .filter_map(Result::ok)
        .filter(|entry| is_backup(&entry.file_name().to_string_lossy()))
        .map(|entry| entry.path())
        .collect();
    // The names end with the time.
    backups.sort_by(|a, b| b.cmp(a));
    Ok(backups)
}

/// Returns what precedes and follows the time in the name of a rotated file.
fn name_parts(path: &Path) -> (String, String) {
    let extension = path.extension().map(OsStr::display).map(|text| format!(".{text}")).unwrap_or_default();
    (format!("{}-", path.file_stem().unwrap_or_default().display()), extension)
}

fn is_timestamp(text: &str) -> bool {
    text.len() == "2006-01-02T15-04-05.000".len()
        && text.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'-' | b'T' | b'.'))
}
