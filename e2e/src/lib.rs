//! Internal harness for tests and benchmarks with real processes. It has no stable API.
//!
//! - [`binaries`], [`port`], [`process`], [`wait`]: find, start and wait for processes.
//! - [`member`], [`cluster`], [`tls_cluster`], [`certs`]: members of our server or of upstream's, with or without TLS.
//! - [`client`]: command-line tools, etcd's Go client, HTTP, a browser and Prometheus.
//! - [`environment`]: networks, disks and root directories that a test controls.
//! - [`kubernetes`]: a kube-apiserver, or a whole Kubernetes cluster with nodes.
//! - [`history`]: checks that a cluster is strictly serializable.
//! - [`chaos`]: the same random faults on etcd and on Quorate.
//! - [`transcript`], [`surface`]: compare outputs, flags and metrics with upstream's.
//! - [`contents`], [`resource_usage`]: changes of a directory; CPU time and memory of a process.
//!
//! A test that needs more than `make test` provides declares it in `#[ignore = "needs A, B"]`, directly above its `fn`.
//! xtask reads these lines.

pub mod binaries;
pub mod certs;
pub mod chaos;
pub mod client;
pub mod cluster;
pub mod contents;
pub mod environment;
mod error;
pub mod history;
pub mod kubernetes;
pub mod member;
pub mod port;
pub mod process;
pub mod resource_usage;
pub mod surface;
pub mod tls_cluster;
pub mod transcript;
pub mod wait;

pub use error::Error;
