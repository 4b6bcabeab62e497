//! Verification of certificates. AWS-LC, the library under rustls, finds the chain to an authority and verifies it. The rules that it
//! doesn't have, or has in another form than Go, are here.
//!
//! - [`aws_lc`]: all calls of its functions for certificates.
//! - [`parsed`]: a certificate, and the rules for one alone.
//! - [`chain`]: what is wrong with a refused chain.
//! - [`host`]: compares a host with the names in a certificate.
//! - [`refusal`]: why a certificate is refused, and what to do.
//! - [`signature`]: signatures in handshakes.

mod aws_lc;
pub mod chain;
pub mod host;
pub mod parsed;
pub mod refusal;
pub mod signature;
