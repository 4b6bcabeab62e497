//! Seeded simulations of [`quorate_raft`] in clusters with nodes of etcd's Raft library. docs/internals/mixed-raft.md
//! describes how to run them.
//!
//! - [`nemesis`]: turns a seed into requests and faults, and then checks progress.
//! - [`cluster`]: runs the nodes, and shows everything that they do to the [`history`], which checks safety.
//! - [`node`]: the disk and the queues of a node. Its Raft is [`quorate`]'s or [`etcd`]'s.
//! - [`change`]: membership changes.

#![allow(clippy::expect_used, clippy::panic, reason = "a panic is how a check reports")]

mod change;
mod cluster;
mod etcd;
mod history;
mod nemesis;
mod node;
mod quorate;
#[cfg(test)]
mod transcript;

pub use etcd::Library;
pub use history::Counts;
pub use nemesis::simulate;

/// The election timeout. It is short, so that a seed has many terms.
const ELECTION_TICKS: u32 = 4;
