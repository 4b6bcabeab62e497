//! Harness for tests with real processes: members of our server and of upstream's behind the same interface, the command lines of
//! both, a real kube-apiserver, and a checker for the histories of concurrent clients.
//!
//! A good order for reading:
//! - [`binaries`]: paths of the programs. [`port`]: reserved ports. [`process`]: a child process and its signals.
//! - [`member`], [`cluster`]: etcd members on this machine. [`ctl`]: etcdctl and etcdutl.
//! - [`secured`]: a [`cluster`] that uses TLS for clients and peers.
//! - [`kubernetes`]: a kube-apiserver whose etcd is a [`cluster`], and a complete Kubernetes with nodes.
//! - [`history`]: records the calls of clients, and checks whether the cluster is strictly serializable.
//! - [`gateway`]: requests to the JSON gateway.
//! - [`browser`]: controls a real Chromium.
//! - [`terminal`]: answers the questions of a tool on a terminal. [`transcript`]: normalises the output of two command lines.
//! - [`surface`]: lists the flags, commands and metrics of a program, and writes the page of differences.
//! - [`prometheus`]: evaluates etcd's alerting rules, and dashboards. [`link`]: a slow or broken connection between members.
//! - [`machines`]: a cluster with a network for each member, in which packets can be lost. [`disk`]: slow syncs.
//! - [`root`]: runs programs in a root folder that has nothing else. [`debian`]: a Debian of its own, with systemd.
//! - [`contents`]: shows whether a directory has changed.
//! - [`cost`]: processor time and memory of a process, for the benchmarks.

pub mod binaries;
pub mod certs;
pub mod client;
pub mod cluster;
pub mod contents;
pub mod cost;
pub mod environment;
mod error;
pub mod history;
pub mod kubernetes;
pub mod member;
pub mod port;
pub mod process;
pub mod secured;
pub mod surface;
pub mod transcript;
pub mod wait;

pub use error::Error;
