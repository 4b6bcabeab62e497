//! Thread and file system abstractions, which run either on the OS or in the deterministic simulator.
//! Coverage [`marks`] tell the simulator which rare branches it has reached.
//!
//! This crate is internal to Quorate's binaries.

pub mod background;
pub mod disk;
pub mod full_disk;
pub mod marks;
pub mod pacing;
pub mod threads;
