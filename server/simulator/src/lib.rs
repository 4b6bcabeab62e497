//! Deterministic simulation testing: runs a whole cluster on one thread, and the same seed always produces the same
//! events. This crate is internal to Quorate's binaries.
//!
//! Each [`member`] runs the server's real recovery, WAL, store, Raft, leases, jobs and peer API. Only its
//! [`environment`] is simulated.
//!
//! - [`cluster`] holds the machines, the network and the [`event_queue`].
//! - [`workload`] has the clients and the administrator.
//! - [`faults`] has the nemesis, which injects faults during fault phases and heals them in recovery phases.
//! - [`checks`] has the invariants: linearizability, election safety, durability, quotas, liveness and resource bounds.
//! - [`world`] is the event loop. Some seeds run one of its scripts instead of random fault phases. With
//!   `--takeover`, every seed runs a script that finalizes a mixed cluster. `--script` selects one by name.
//!
//! [`trace`] records the events, and [`log_capture`] captures the members' log lines. [`simulation`] runs one seed,
//! [`runs`] runs many in parallel, and [`summary`] aggregates their reports.

mod checks;
mod cluster;
mod environment;
mod event_queue;
mod faults;
mod log_capture;
mod member;
mod random;
pub mod runs;
pub mod simulation;
pub mod summary;
mod trace;
mod watchdog;
mod workload;
mod world;

/// A machine number or a member ID. See [`member`].
type Id = u64;

/// Simulated time since the start of the simulation.
type Time = std::time::Duration;
