//! The machine that a member runs on: its threads and its disks.
//!
//! This crate is internal to Quorate's binaries.

pub mod background;
pub mod disk;
pub mod full_disk;
pub mod threads;
