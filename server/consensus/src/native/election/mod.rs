//! Leader election: campaigns, CheckQuorum, leadership transfer and leader priorities.

pub(crate) mod campaign;
pub(crate) mod check_quorum;
pub(crate) mod policy;
pub(crate) mod preference;
pub(crate) mod stall;
pub(crate) mod transfer;
pub(crate) mod vote_gate;
