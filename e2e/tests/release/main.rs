//! Release tests that need an hour of compilation: arm64 binaries, `cargo install`, and a package upgrade from an
//! earlier release. `make test GROUPS=release` prepares and runs them.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

mod cargo;
mod emulated;
mod upgrade;
