//! The request path through Raft: proposals and linearizable reads.

pub(crate) mod forward;
pub(crate) mod id;
pub mod lease;
pub(crate) mod propose;
pub mod proposer;
pub(crate) mod quorum;
pub(crate) mod read;
