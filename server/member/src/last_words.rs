//! Final message of the process, which explains why it ends. Kubernetes shows the message that a container writes to
//! its termination log.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

pub use quorate_format::error_chain as chain;
use quorate_format::secret;

/// Kubernetes' default `terminationMessagePath`. Kubernetes creates this file in every container.
pub const TERMINATION_LOG: &str = "/dev/termination-log";
/// Maximum length of a message. Kubernetes truncates longer ones.
const BYTES_MAX: usize = 4096;

/// Writes the message to an existing file, without the passwords of URLs. If the file doesn't exist, does nothing.
pub fn leave(path: &Path, message: &str) -> io::Result<()> {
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
    fn a_message_replaces_the_one_before_and_is_cut_at_a_whole_character() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("termination-log");
        leave(&path, "nobody asked").unwrap();
        assert!(!path.exists());
        std::fs::write(&path, "x".repeat(10_000)).unwrap();
        leave(&path, &"ä".repeat(4000)).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "ä".repeat(2048));
        leave(&path, "http://me:hunter2@a.test is away").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "http://***@a.test is away");
    }
}
