//! Tests of a release that compile for an hour: programs for another CPU, an installation with cargo, and an upgrade from an earlier
//! version. `make test GROUPS=release` prepares and runs them.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

mod cargo;
mod emulated;
mod upgrade;
