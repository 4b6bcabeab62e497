//! A member's [`identity`], [data directory](data_dir) and process-level helpers. This crate is internal to Quorate's
//! binaries.

pub mod data_dir;
pub mod fetch;
pub mod full_disk;
pub mod identity;
pub mod marker;
pub mod notify;
pub mod process_id;
pub mod takeover;
pub mod termination_log;
pub mod version;
pub mod wakeups;
