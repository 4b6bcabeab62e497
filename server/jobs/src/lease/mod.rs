//! Expires leases. Only the leader counts their time, with its own monotonic clock. Renewals aren't written to the log.
//!
//! - [`lessor`] passes requests from the API to the leader's loop.
//! - [`leader`] is that loop. It learns from the store which leases exist. It proposes revocations and records of remaining
//!   times in its own term only.
//! - [`deadlines`] stores when leases end, and [`awake`] is the clock for it.
//!
//! Two clients must never hold the same lock. So a member revokes leases and answers requests only after a quorum has
//! confirmed that it still leads.

mod awake;
mod deadlines;
mod leader;
mod lessor;

pub use lessor::Lessor;
