//! Observes the state of a cluster. The cluster's resources come from a [`cache`] or from the API server ([`kubernetes`]), its certificates
//! from [`secrets`], and the rest from its members ([`ask`]).
//!
//! - [`world`]: all of this together, as the input of a plan. [`etcd`]: the answers of the members.
//! - [`decode`]: decodes each object alone. [`faults`]: what the watches can't deliver. [`saved`]: the state that survives a
//!   backup of Kubernetes. [`named`]: objects that users name.
//! - [`pod`]: the state of a pod. [`job`]: the result of a Job that works on a backup. [`follower`]: the status of recorders and mirrors.
//! - [`source`]: the data that a restored cluster starts from. [`auth`]: users, roles and passwords. [`fleet`]: the other clusters.

pub mod cache;
pub mod decode;
pub mod faults;
pub mod fleet;
pub mod follower;
pub mod job;
pub mod kubernetes;
pub mod members;
pub mod named;
pub mod pod;
pub mod saved;
pub mod secrets;
pub mod source;
pub mod world;

pub use members::etcd::{Alarm, Answer, Etcd, Row, Silence, View};
pub use world::{Member, RestoreRequest, World};
