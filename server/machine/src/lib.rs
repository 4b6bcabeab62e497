//! Thread and file system abstractions, which run either on the OS or in the deterministic simulator.
//!
//! This crate is internal to Quorate's binaries.

pub mod background;
pub mod disk;
pub mod full_disk;
pub mod threads;
