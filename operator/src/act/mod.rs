//! Executes plans.
//!
//! - [`membership`] executes the planned step. [`mod@ensure`] creates and updates a cluster's objects. Both use
//!   [`objects`].
//! - [`auth`] changes users and roles.
//! - [`disk`] retains a PV while its pod restarts. If RBAC forbids that, [`hold`] protects the PVC instead.

mod auth;
pub mod disk;
mod ensure;
pub mod hold;
mod membership;
mod objects;
mod refusal;

pub use auth::change as change_auth;
pub use ensure::{ensure_all, keep_pod_monitor, of_pod};
pub use membership::{Error, leader, perform};
pub use objects::{Error as ObjectsError, Objects, apply, delete, ensure, gone, is_ending, would_grow, would_take};
pub use refusal::{Refusals, is_invalid, is_refusal, sentence};
