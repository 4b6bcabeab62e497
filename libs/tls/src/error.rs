use std::io;
use std::path::PathBuf;

use super::certificate::rejection::RejectReason;
use super::pem::InvalidPem;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {}", .path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{}: {problem}", .path.display())]
    Pem { path: PathBuf, problem: InvalidPem },
    #[error("tls: private key does not match public key ({} is not the key for the certificate {})", .key.display(), .cert.display())]
    KeyMismatch { cert: PathBuf, key: PathBuf },
    #[error("cannot load the system CA certificates; install the package ca-certificates, or specify a CA file")]
    SystemRoots(#[source] RejectReason),
    #[error("{} is not a certificate revocation list: {reason}", .path.display())]
    Crl { path: PathBuf, reason: String },
    #[error("unexpected TLS cipher suite {0:?}")]
    CipherSuite(String),
    #[error(
        "the given cipher suites ({0}) aren't supported; leave the list empty, or add one with ECDHE and GCM or \
         CHACHA20"
    )]
    NoCipherSuite(String),
    #[error("the TLS settings contradict each other")]
    Settings(#[source] rustls::Error),
    #[error("cannot generate a certificate")]
    Generate(#[source] rcgen::Error),
    #[error("cannot write {}", .path.display())]
    Write { path: PathBuf, source: io::Error },
}
