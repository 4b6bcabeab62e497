//! The way of writes and linearizable reads through Raft.

pub(crate) mod forward;
pub(crate) mod id;
pub(crate) mod propose;
pub(crate) mod quorum;
pub(crate) mod read;
