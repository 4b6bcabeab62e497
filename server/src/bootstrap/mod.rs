//! Bootstrap: determines a new member's identity and initial cluster, or imports an etcd data directory. The members of
//! a new cluster derive the same IDs independently from the same list.

mod begin;
mod discovery;
mod error;
mod etcd_cluster;
mod found;
mod import;
mod join;
mod peers;
mod srv;
pub mod static_list;

pub use begin::{Identified, begin, check_learners};
pub use discovery::url as discovery_url;
pub use error::Error;
pub use etcd_cluster::refuse_beside_etcd;
pub use found::{complete, first_entry};
pub use import::Import;
pub use peers::{Listed, Peers, parse_urls};
pub use static_list::{InitialCluster, Member};
