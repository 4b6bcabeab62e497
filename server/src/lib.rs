//! Quorate's server: an etcd-compatible key-value store, replicated by Raft.
//!
//! It has four main modules: `http` is the server's API, `raft` agrees on the order of log entries, `wal` keeps the log on
//! disk, and `store` has the state that results from the applied entries. A put passes through them as follows:
//!
//! ```text
//! client ──> http/client/kv ──> raft/propose ──> raft/log_store ──> wal/writer
//!                                    │
//!                                    ├──> raft/transport ──> http/peer/append on the other members
//!                                    │
//!                                    v  (after a quorum has synced the entry)
//!                            raft/state_machine ──> store/apply ──> store/kv
//!                                                        │
//! client <── http/client/watch <── store/watch <─────────┘
//! ```
//!
//! A read needs no log entry. `http/client/kv` waits until `raft/read` has confirmed that a quorum still follows the leader,
//! and then reads from `store/kv`.
//!
//! `node` starts and connects these modules, and `recovery` handles lost or damaged data. `jobs` has background tasks, most of them for the leader. They change keys only by
//! proposing log entries.

pub mod bootstrap;
pub mod node;

pub mod recovery;

pub mod program;

mod go_flags;
pub mod memory;
pub mod open_files;
mod own_address;

#[doc(hidden)]
pub mod fuzzing;
