//! Leader election: campaigns, heartbeats, CheckQuorum and leadership transfer.

pub(crate) mod campaign;
pub(crate) mod check_quorum;
pub(crate) mod heartbeat;
pub(crate) mod policy;
pub(crate) mod transfer;
pub(crate) mod vote_gate;
