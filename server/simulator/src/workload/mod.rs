//! The workload: KV, watch and lease clients, tenants with quotas, and an administrator.

pub(crate) mod administrator;
pub(crate) mod clients;
pub(crate) mod leases;
pub(crate) mod maintenance;
pub(crate) mod operation;
pub(crate) mod tenants;
pub(crate) mod voters;
pub(crate) mod watch_stream;
pub(crate) mod watchers;

pub struct Workload {
    pub clients: clients::Clients,
    pub watchers: watchers::Watchers,
    pub leases: leases::Leases,
    pub tenants: tenants::Tenants,
    pub administrator: administrator::Administrator,
    pub maintenance: maintenance::Maintenance,
}
