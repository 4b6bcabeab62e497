//! The identity, the data directory and the process of a member.

pub mod data_folder;
pub mod fetch;
pub mod full_disk;
pub mod identity;
pub mod last_words;
pub mod notify;
pub mod process_id;
pub mod version;
pub mod wakeups;
