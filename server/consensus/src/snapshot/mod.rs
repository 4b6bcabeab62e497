//! Raft snapshots: when they are taken, and how they reach a follower.

pub(crate) mod checkpoint;
mod file_writer;
pub(crate) mod receive;
pub(crate) mod schedule;
pub(crate) mod send;
