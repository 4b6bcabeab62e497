//! Fault injection: the nemesis and its process, network, disk and data faults.

pub(crate) mod calm;
pub(crate) mod damage;
pub(crate) mod disk_faults;
pub(crate) mod fate;
pub(crate) mod link_faults;
pub(crate) mod process_faults;
pub(crate) mod relapse;
pub(crate) mod scenarios;
pub(crate) mod snapshots;
