//! Runs our binaries with real disks, networks and failures.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

mod api;
mod backup;
mod bootstrap;
mod cluster;
mod console;
mod history;
mod process;
mod proxy;
mod recovery;
mod site;
mod tenants;
mod versions;
