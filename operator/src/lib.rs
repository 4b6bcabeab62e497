//! The Kubernetes operator, which reconciles etcd clusters with their `EtcdCluster` resources.
//!
//! - [`run`]: the process. It serves probes ([`serve`]) and [`metrics`], wins the Lease ([`leader_election`]), and then
//!   runs the controllers ([`watch`]) for the clusters that no other installation has ([`ownership`]). [`log`] sets up
//!   logging.
//! - [`mod@reconcile`]: one reconcile. [`observe`] reads the current state, [`plan`] decides the next step, [`act`]
//!   executes it, and [`status`] and [`events`] report it. [`backoff`] delays retries.
//! - [`crd`]: the custom resources.
//! - [`desired`]: the Kubernetes objects that the operator creates.
//! - [`certificates`]: certificate issuance and rotation.
//! - [`kubernetes`], [`etcd_client`]: clients for the API server and the members.
//!
//! Each layer depends only on earlier ones: `crd`, `desired`, `certificates`, `observe`, `plan`, `act`, `reconcile`.
//!
//! This crate is internal to Quorate's binaries, except [`crd`].

pub mod act;
pub mod backoff;
pub mod certificates;
pub mod crd;
pub mod desired;
pub mod digest;
pub mod etcd_client;
pub mod events;
pub mod kubernetes;
pub mod leader_election;
pub mod log;
pub mod metrics;
pub mod observe;
pub mod ownership;
pub mod plan;
pub mod quorum_size;
pub mod reconcile;
pub mod run;
pub mod serve;
pub mod status;
pub mod watch;
