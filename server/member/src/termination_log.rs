//! Writes the exit reason to the container's termination log, which Kubernetes shows in the pod status.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use quorate_format::secret;

/// Kubernetes' default `terminationMessagePath`. Kubernetes creates this file in every container.
pub const TERMINATION_LOG: &str = "/dev/termination-log";
/// Maximum length of a message. Kubernetes truncates longer ones.
const BYTES_MAX: usize = 4096;

/// Writes `message` with URL passwords redacted. Does nothing unless the file already exists.
pub fn write(path: &Path, message: &str) -> io::Result<()> {
    let message = secret::urls(message);
    let end = (0..=message.len().min(BYTES_MAX)).rev().find(|end| message.is_char_boundary(*end)).unwrap_or_default();
    match File::options().write(true).truncate(true).open(path) {
        Ok(mut file) => file.write_all(&message.as_bytes()[..end]),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_overwrites_file_and_is_truncated_at_char_boundary() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("termination-log");
        write(&path, "nobody asked").unwrap();
        assert!(!path.exists());
        std::fs::write(&path, "x".repeat(10_000)).unwrap();
        write(&path, &"ä".repeat(4000)).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "ä".repeat(2048));
        write(&path, "http://me:hunter2@a.test is away").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "http://***@a.test is away");
    }
}
