//! The failure of a command: its error message and exit code.

use std::{
    fmt::Display,
    io::{self, Write},
    process::ExitCode,
};

use quorate_format::secret;

/// The exit codes of etcd's tools, which scripts rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitKind {
    /// The request was refused or failed.
    Error = 1,
    /// There is no usable connection.
    BadConnection = 2,
    /// The standard input of `txn` or `watch` is invalid.
    InvalidInput = 3,
    /// A flag's value isn't supported, such as the table format for `put`.
    BadFeature = 4,
    /// A long operation was interrupted: the server ended a watch, or a snapshot didn't arrive completely.
    Interrupted = 5,
    /// A local file could not be read or written.
    Io = 6,
    /// The command line is wrong.
    BadArgs = 128,
}

/// An error message for the user, and the exit code.
#[derive(Debug)]
pub struct Failure {
    exit: ExitKind,
    code: u8,
    /// Empty if the command has already printed the error.
    message: String,
}

impl Failure {
    /// Creates a failure, redacting passwords in any URLs in the message.
    pub fn new(exit: ExitKind, message: impl Display) -> Self {
        Self { exit, code: exit as u8, message: secret::urls(&message.to_string()) }
    }

    /// Creates a failure with an arbitrary exit code, such as that of a child process.
    pub fn with_exit_code(code: u8, message: impl Display) -> Self {
        Self { code, ..Self::error(message) }
    }

    /// Creates a usage error (exit code 128).
    pub fn bad_args(message: impl Display) -> Self {
        Self::new(ExitKind::BadArgs, message)
    }

    /// Creates a general error (exit code 1).
    pub fn error(message: impl Display) -> Self {
        Self::new(ExitKind::Error, message)
    }

    /// Returns the failure of a command that has already printed the error.
    pub fn silent(exit: ExitKind) -> Self {
        Self::new(exit, "")
    }

    pub fn exit(&self) -> ExitKind {
        self.exit
    }

    pub fn message(&self) -> &str {
        &self.message
    }

    /// Prints `Error: …` and returns the exit code for `main`.
    pub fn report(&self) -> ExitCode {
        if !self.message.is_empty() {
            // Nothing can be done if standard error is closed.
            let _ = writeln!(io::stderr(), "Error: {}", self.message);
        }
        ExitCode::from(self.code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_message_redacts_url_passwords() {
        assert_eq!(Failure::error("http://me:hush@a:1 is away").message(), "http://***@a:1 is away");
    }
}
