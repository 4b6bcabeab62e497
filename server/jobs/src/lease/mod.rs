//! Lease expiry. Only the leader tracks TTLs, on its own monotonic clock. Renewals don't go through the Raft log.
//!
//! - [`lessor`] passes requests from the API to the leader's loop.
//! - [`leader`] is that loop. It follows the store's leases, and proposes revocations and checkpoints in its own term
//!   only.
//! - [`deadlines`] schedules expiries and checkpoints, and [`clock`] provides the time.
//!
//! Two clients must never hold the same lock. To prevent split brain, a member only revokes leases and serves requests
//! after a quorum has confirmed its leadership.

mod clock;
mod deadlines;
mod leader;
mod lessor;

pub use lessor::{ExpiryObserver, Lessor, Revocation};
