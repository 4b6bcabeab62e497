//! Fuzz targets for all parsers of data that may be malicious or corrupt.
//!
//! A target is a function that panics if a parser breaks one of its guarantees. `make fuzz` runs one target at a time
//! with libFuzzer. `corpus/` has useful inputs, and `findings/` has inputs that broke a guarantee, with a directory for
//! each target. `make test` runs all of them again (`replay`).
//!
//! - [`gateway`]: JSON bodies and HTTP headers.
//! - [`config`]: flags, variables, and the configuration file.
//! - [`token`]: authentication tokens.
//! - [`txn`]: transactions, from validation to the store.
//! - [`peer`]: peer messages.
//! - [`wal`], [`database`], [`stored`]: WAL segments, database files and rows.
//! - [`text`]: commands that etcdctl parses. [`value`]: values that its console shows.

#![allow(clippy::expect_used, reason = "a panic is how a target reports")]

pub mod config;
pub mod database;
pub mod gateway;
pub mod peer;
pub mod stored;
pub mod text;
pub mod token;
pub mod txn;
pub mod value;
pub mod wal;

#[cfg(test)]
mod replay;
#[cfg(test)]
mod seeds;

/// Whether the parser accepted an input. Either is fine for fuzzed inputs. Seeds, the fuzzer's starting inputs, must be
/// `Accepted`: a rejected seed never reaches the code after validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Accepted,
    Rejected,
}

impl Verdict {
    /// Returns `Accepted` if at least one of two parsers accepted the input.
    fn or(self, other: Self) -> Self {
        if self == Self::Accepted { self } else { other }
    }
}

/// Returns [`Verdict::Rejected`]. Panics if the error has no message.
fn rejected(reason: impl std::fmt::Display) -> Verdict {
    assert!(!reason.to_string().is_empty(), "the error has no message");
    Verdict::Rejected
}

/// Function that tests one input.
pub type Target = fn(&[u8]) -> Verdict;

/// All targets, by the names of their directories in `corpus/` and `findings/`.
pub const TARGETS: [(&str, Target); 13] = [
    ("config_sources", config::sources),
    ("config_values", config::values),
    ("database", database::database),
    ("gateway_body", gateway::body),
    ("gateway_headers", gateway::headers),
    ("peer", peer::message),
    ("stored", stored::pair),
    ("text", text::line),
    ("token", token::token),
    ("txn", txn::txn),
    ("value", value::value),
    ("wal_log", wal::log),
    ("wal_segment", wal::segment),
];
