//! Observes the state of a cluster. The result is a [`World`], the input of a plan.
//!
//! - [`kubernetes`]: its objects, from a [`cache`] or the API server. [`decode`] and [`faults`] report what can't be read.
//! - [`members`]: what the members answer. [`secrets`]: certificates. [`named`]: objects that users name. [`fleet`]: the other clusters.
//! - [`pod`], [`job`], [`follower`]: the state of pods, of backup Jobs, and of recorders and mirrors.
//! - [`source`]: the data that a restored cluster starts from. [`saved`]: the state that survives a backup of Kubernetes.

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
