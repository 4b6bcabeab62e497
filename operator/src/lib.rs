//! The operator. It changes etcd clusters on Kubernetes until they match their `EtcdCluster` resources.
//!
//! - [`run`]: the process. It [serves](serve) health checks and [`metrics`], waits until it is the [leader](lead), and then
//!   [watches](watch) resources. [`log`]: the form of its log.
//! - [`mod@reconcile`]: one reconcile. It uses [`observe`] to read the current state, [`plan`] to decide what to do next, [`act`] to do it,
//!   and [`status`] and [`events`] to report it. [`backoff`] delays the next one after a failure.
//! - [`crd`]: the custom resources. [`desired`]: the Kubernetes objects that the operator creates. [`certificates`]: their certificates.
//! - [`kubernetes`], [`etcd_client`]: access to the API server and to the members.
//!
//! Modules only use those before them: `crd`, `desired`, `certificates`, `observe`, `plan`, `act`, `reconcile`.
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
pub mod lead;
pub mod log;
pub mod metrics;
pub mod observe;
pub mod plan;
pub mod quorum_size;
pub mod reconcile;
pub mod run;
pub mod serve;
pub mod status;
pub mod watch;
