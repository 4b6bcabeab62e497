//! Simulates whole clusters in one thread, from a seed. The same seed always gives the same events.
//!
//! Each member runs the product's own recovery, log, store, Raft, leases, jobs and peer port. Only what surrounds them is simulated:
//!
//! | module | what it stands for |
//! |---|---|
//! | [`kernel`] | time, random numbers, and waiting for something to happen |
//! | [`hardware`] | clocks that are too fast or too slow, and what the disk is doing |
//! | [`machine`] | a computer that runs one program |
//! | [`network`] | links and connections between the machines |
//! | [`disk`] | a disk that is slow or full, loses what wasn't synced, and flips bits |
//! | [`database`] | RocksDB |
//!
//! [`process`] is the program of a member, with its [`flags`]. [`host`] and [`member`] connect it with its machine and its disk. In the
//! [`world`], time jumps from one event of the [`agenda`] to the next:
//!
//! - [`clients`] make requests ([`operation`]), [`watchers`] share a [`stream`] of changes, and some clients hold [`leases`].
//! - An [`administrator`] changes the members and their [`voters`], and does their [`maintenance`].
//! - [`fate`] breaks things in storms: [`process_faults`], [`link_faults`], [`disk_faults`], and [`damage`] to data. Transfers of [`snapshots`] are
//!   interrupted. Some storms follow [`scenarios`]. After each storm comes a [`calm`]. Near the end, a member's disk may [`relapse`].
//! - Some simulations have no storms, but one of the [`drills`].
//!
//! The checks:
//!
//! - [`checks`] compares the members with each other after each of their steps, and [`elections`] their leaders and votes.
//! - [`ledger`] has the history that all of them must share, and with which the answers to clients must agree.
//! - [`liveness`] asks in each calm whether the cluster works, and [`bounds`] limits what a member may need.
//!
//! [`trace`] tells the story, and [`said`] has the members' own words. [`simulation`] runs one seed, [`runs`] many of them, and [`tally`] sums up
//! their reports.

mod agenda;
mod checks;
mod drills;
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
