//! Fault injection: the nemesis and its process, network, disk and data faults.

pub(crate) mod data_loss;
pub(crate) mod disk_faults;
pub(crate) mod disk_rollback;
pub(crate) mod late_delivery;
pub(crate) mod link_faults;
pub(crate) mod nemesis;
pub(crate) mod process_faults;
pub(crate) mod recovery_phase;
pub(crate) mod scenarios;
pub(crate) mod snapshots;
