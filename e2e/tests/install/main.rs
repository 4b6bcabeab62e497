//! Installs a release on a clean system in each way that docs/start/install.md describes, then puts and gets a key.
//! Also runs the commands of the operations manual, and replaces etcd under kubeadm. Needs root.
//!
//! `QUORATE_RELEASE` is the directory with the release artifacts. If `QUORATE_STATIC` is set, the binaries must run
//! without shared libraries.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

mod archive;
mod bundle;
mod chart;
mod image;
mod kubeadm;
mod manual;
mod package;

/// The host architecture, as it appears in artifact names.
const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
