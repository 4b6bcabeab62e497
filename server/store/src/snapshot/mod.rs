//! The store's files: its directory, checkpoints, snapshot installation, and import and export in etcd's format.

pub mod checkpoint;
pub mod export;
pub mod import;
pub mod replace;
mod sst_writer;
pub mod store_dir;
