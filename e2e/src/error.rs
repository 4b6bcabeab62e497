//! The error type of the test harness.

use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or process operation failed.
    #[error("{what}")]
    Io {
        /// The attempted operation, with the path.
        what: String,
        #[source]
        source: std::io::Error,
    },
    /// A file that the test needs doesn't exist.
    #[error("{path} is missing: {remedy}")]
    Missing { path: PathBuf, remedy: &'static str },
    /// A process exited unexpectedly.
    #[error("{name} exited ({status}); the end of its log:\n{log}")]
    Exited { name: String, status: String, log: String },
    /// A condition didn't become true within its timeout.
    #[error("timed out after {waited_ms} ms waiting for {what}; last seen: {last}")]
    Timeout { what: String, waited_ms: u128, last: String },
    /// A call of the etcd client failed.
    #[error("{what}")]
    Client {
        what: String,
        #[source]
        source: Box<etcd_client::Error>,
    },
    #[error("creating a certificate")]
    Certificate(#[source] rcgen::Error),
    /// A response was not as expected.
    #[error("{what}: {detail}")]
    Unexpected { what: String, detail: String },
}

impl Error {
    /// Returns the message, followed by those of its sources.
    pub fn with_causes(&self) -> String {
        let chain = std::iter::successors(Some(self as &dyn std::error::Error), |error| error.source());
        chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
    }

    /// Returns a function for `map_err` that adds a description to an I/O error.
    pub fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Error {
        let what = what.into();
        move |source| Error::Io { what, source }
    }

    /// Converts an error about a certificate, for use with `map_err`.
    pub fn certificate(source: rcgen::Error) -> Error {
        Error::Certificate(source)
    }

    /// Returns a function for `map_err` that adds a description to an error of the etcd client.
    pub fn client(what: impl Into<String>) -> impl FnOnce(etcd_client::Error) -> Error {
        let what = what.into();
        move |source| Error::Client { what, source: Box::new(source) }
    }
}
