//! The result of a run: one line of JSON that fits into a container's termination message (4096 bytes).

use std::io::Write;
use std::path::Path;

use quorate_format::secret;
use quorate_format::short_error_chain;
use serde::{Deserialize, Serialize};

/// A machine-readable failure reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The flags contradict each other, or have values that can't be used.
    InvalidArguments,
    /// The store can't be reached or reports an error. Another attempt may succeed.
    StoreUnavailable,
    /// The bucket, container or directory doesn't exist.
    StoreMissing,
    /// The credentials are wrong, or don't allow the request.
    StoreDenied,
    /// The endpoint, region, CA or an option is wrong. Another attempt fails too.
    StoreMisconfigured,
    /// No member is reachable or able to serve the data.
    ClusterUnavailable,
    /// The members deny access.
    ClusterDenied,
    /// The members report a different cluster ID than expected.
    WrongCluster,
    /// The store has no matching backup.
    BackupMissing,
    /// Stored data is missing, truncated or altered.
    BackupDamaged,
    /// The store already has a backup with this ID.
    BackupExists,
    /// The store has matching backups of several clusters, and no flag chooses one.
    BackupAmbiguous,
    /// The data directory is already initialized.
    MemberExists,
    /// Recorded changes are missing, so the time or revision can't be restored.
    ChangesMissing,
    /// The snapshot's hash differs from the member's.
    HashMismatch,
    /// The data is encrypted, and no matching key was given.
    KeyMissing,
    /// The store has encrypted data, and the command would add plaintext.
    EncryptionRequired,
    /// A disk or the store is full, or a quota is reached.
    NoSpace,
    /// The target of a mirror can't become equal to its source.
    Diverged,
    /// The prefix had no keys, or no changes, at the chosen time.
    NothingToUndo,
    /// The user didn't confirm an undo.
    NotConfirmed,
    /// An undo has left keys alone that need the user's decision.
    Incomplete,
    /// A signal stopped the run.
    Stopped,
    Other,
}

/// The report of a failed run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub error: Reason,
    /// One sentence that says what failed, and how to fix it.
    pub message: String,
}

impl Failure {
    /// Formats the error chain as one message, redacts passwords in URLs, and truncates it.
    pub fn new(error: Reason, cause: &dyn std::error::Error) -> Self {
        let message = secret::urls(&short_error_chain(cause));
        Self { error, message: message.chars().take(MESSAGE_CHARS_MAX).collect() }
    }

    pub fn stopped() -> Self {
        Self { error: Reason::Stopped, message: "stopped by a signal".to_owned() }
    }
}

/// Maximum length of a message. A character has up to four bytes.
pub const MESSAGE_CHARS_MAX: usize = 1000;

/// Maximum size of a report. The kubelet truncates longer termination messages.
pub const BYTES_MAX: usize = 4096;

/// Prints the report as one line. Writes it to `file` first, if given.
pub fn print(report: &impl Serialize, file: Option<&Path>) -> std::io::Result<()> {
    let line = serde_json::to_string(report)?;
    file.map_or(Ok(()), |file| std::fs::write(file, &line))?;
    match writeln!(std::io::stdout(), "{line}") {
        // The reader has closed the pipe.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_message_redacts_url_passwords() {
        let error = std::io::Error::other("http://me:hunter2@a.test is away");
        assert_eq!(Failure::new(Reason::Other, &error).message, "http://***@a.test is away");
    }
}
