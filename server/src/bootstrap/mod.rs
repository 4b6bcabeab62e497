//! Bootstrap: determines a new member's identity and initial cluster, or imports an etcd data directory. The members of
//! a new cluster derive the same IDs independently from the same list.

mod discovery;
mod error;
mod etcd_cluster;
mod first_start;
mod import;
mod initial_entry;
mod join;
mod peers;
mod protocol;
mod source;
mod srv;
pub mod static_list;

pub use discovery::url as discovery_url;
pub use error::Error;
pub use etcd_cluster::{EtcdCluster, ImportMode, check_etcd_peers};
pub use first_start::{BootstrapInfo, check_learners, identify};
pub use import::prepare_import;
pub use initial_entry::{ensure_first_entry, first_entry};
pub use peers::{ListedMember, MemberList, PeerHttpClient, parse_urls};
pub use protocol::{Obstacle, PeerProtocols};
pub use source::Source;
pub use static_list::{InitialCluster, Member};
