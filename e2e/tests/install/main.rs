//! Installs a release in each way that docs/running.md describes, and puts and gets a key where nothing else is installed. Needs root.
//! The files are in `QUORATE_RELEASE`. `QUORATE_STATIC` says that their binaries must run without shared libraries.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

mod archive;
mod bundle;
mod chart;
mod image;
mod package;

/// Name of this machine's CPU in the names of files.
const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
