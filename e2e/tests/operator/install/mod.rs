//! Tests the charts, upgrades, and the tools that users run beside the operator.

pub(crate) mod admission;
pub(crate) mod bitnami;
pub(crate) mod chart;
pub(crate) mod etcd_backups;
pub(crate) mod etcd_values;
pub(crate) mod kstatus;
pub(crate) mod platforms;
pub(crate) mod plugin;
pub(crate) mod policies;
pub(crate) mod quickstart;
pub(crate) mod updates;
pub(crate) mod upgrade;
