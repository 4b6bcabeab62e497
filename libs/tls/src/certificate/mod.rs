//! X.509 verification. AWS-LC, rustls's crypto provider, builds and verifies the chain. This module adds the rules of
//! Go's `crypto/x509` that AWS-LC lacks or implements differently.
//!
//! - [`aws_lc`]: FFI to AWS-LC.
//! - [`parsed`]: parsing and per-certificate checks.
//! - [`chain`]: chain verification and its errors.
//! - [`host`]: hostname verification.
//! - [`rejection`]: rejection reasons, with a hint for each.
//! - [`signature`]: handshake signatures.

mod aws_lc;
pub mod chain;
pub mod host;
pub mod parsed;
pub mod rejection;
pub mod signature;
