//! A member's [`identity`], [data directory](data_folder) and process-level helpers. This crate is internal to Quorate's binaries.

pub mod data_folder;
pub mod fetch;
pub mod full_disk;
pub mod identity;
pub mod last_words;
pub mod notify;
pub mod process_id;
pub mod version;
pub mod wakeups;
