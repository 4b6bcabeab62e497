//! Records what concurrent clients of a cluster observe, and checks whether it is strictly serializable.
//!
//! [`Traffic`] records each [`Operation`], and [`Committed`] has the events of all revisions. Every response contains a
//! revision, which orders all operations. [`check()`] verifies that real time and every response agree with this order,
//! in almost linear time.

mod check;
mod committed;
mod operation;
mod traffic;

pub use check::{HistoryStats, Violation, check};
pub use committed::{Committed, Event};
pub use operation::{Call, Operation, Outcome, Version};
pub use traffic::{Dialer, Progress, Traffic};
