//! Simulates whole clusters in one thread. The same seed always gives the same events. This crate is internal to Quorate's binaries.
//!
//! Each [`member`] runs the server's own recovery, WAL, store, Raft, leases, jobs and peer port. Only its [`environment`] is simulated.
//!
//! - [`cluster`] has the machines, the network and the [`agenda`] of events.
//! - [`workload`] has the clients and the administrator.
//! - [`faults`] breaks processes, links, disks and data in storms, and repairs them in calms.
//! - [`checks`] compares the members with each other, and with the responses to clients.
//! - [`world`] passes each event to one of these. Some simulations follow one of its drills instead of storms.
//!
//! [`trace`] records the events, and [`said`] the members' logs. [`simulation`] runs one seed, [`runs`] many, and [`tally`] sums up their reports.

mod agenda;
mod checks;
mod cluster;
mod environment;
mod faults;
mod member;
mod random;
pub mod runs;
mod said;
pub mod simulation;
pub mod tally;
mod trace;
mod workload;
mod world;

/// Number of a machine, or id of a member. See [`member`].
type Id = u64;

/// Time since the simulation began.
type Time = std::time::Duration;
