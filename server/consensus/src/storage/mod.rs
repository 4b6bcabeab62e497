//! openraft's storage, on top of the WAL and the store.

pub(crate) mod checkpoint;
pub(crate) mod log_store;
pub(crate) mod state_machine;
pub(crate) mod wal_limit;
