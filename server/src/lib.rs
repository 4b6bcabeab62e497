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

pub use quorate_config as config;
pub use quorate_store as store;
pub use quorate_wal as wal;

pub use quorate_format::position;
pub use quorate_machine::{background, disk, threads};
pub use quorate_store::operation;
pub use quorate_tls::{dial, keepalive};

pub mod bootstrap;
pub mod command_line;
pub mod data_folder;
pub mod node;

pub mod http;
pub mod raft;
pub mod recovery;

pub mod discovery;
pub mod jobs;
pub mod program;
pub mod proxy;

mod fetch;
pub mod full_disk;
mod go_flags;
mod gzip;
pub mod identity;
pub mod last_words;
pub mod memory;
pub mod metrics;
pub mod notify;
pub mod open_files;
mod own_address;
pub mod process_id;
pub mod telemetry;
pub mod traffic;
pub mod version;
mod wakeups;

#[doc(hidden)]
pub mod fuzzing;
