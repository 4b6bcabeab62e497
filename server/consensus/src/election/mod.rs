//! Leader election: campaigns, heartbeats, CheckQuorum and leadership transfer.

pub(crate) mod candidacy;
pub(crate) mod contact;
pub(crate) mod heartbeat;
pub(crate) mod other_logs;
pub(crate) mod rules;
pub(crate) mod transfer;
