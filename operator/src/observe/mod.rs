//! Observes the state of a cluster. The result is a [`World`], the planner's input.
//!
//! - [`kubernetes`]: its objects, from a [`cache`] or the API server. [`decode`] and [`faults`] track read failures.
//! - [`members`]: etcd's member list and status. [`fleet`]: the other clusters.
//! - [`secrets`]: certificates. [`named`]: objects that a spec references. [`zone`], [`node`]: where members run.
//! - [`pod`], [`job`], [`follower`]: member pods, backup Jobs, and the PITR recorder and migration mirror.
//! - [`source`]: the bootstrap source. [`saved`]: state that survives a Kubernetes backup.

pub mod cache;
pub mod decode;
pub mod faults;
pub mod fleet;
pub mod follower;
pub mod job;
pub mod kubernetes;
pub mod members;
pub mod named;
pub mod node;
pub mod pod;
pub mod saved;
pub mod secrets;
pub mod source;
pub mod world;
pub mod zone;

pub use members::etcd::{Alarm, ClusterView, EndpointStatus, EtcdState, MemberEntry, ProbeFailure, Server};
pub use world::{ActiveRestore, Member, World};
