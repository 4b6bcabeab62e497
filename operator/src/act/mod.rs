//! Executes plans.
//!
//! - [`membership`] executes the planned step. [`mod@ensure`] creates and updates a cluster's objects. Both use
//!   [`objects`].
//! - [`auth`] changes users and roles.
//! - [`pv`] retains a PV while its pod restarts. If RBAC forbids that, [`pvc_finalizer`] protects the PVC instead.

mod auth;
pub mod pv;
mod ensure;
pub mod pvc_finalizer;
mod membership;
mod objects;
mod refusal;

pub use auth::change as change_auth;
pub use ensure::{ensure_all, sync_pod_monitor, describe_pod};
pub use membership::{Error, leader_client, execute};
pub use objects::{Error as ObjectsError, NamespacedObject, apply, delete, ensure, ignore_gone, is_namespace_terminating, dry_run_expand, dry_run_create};
pub use refusal::{Refusals, is_invalid, is_rejection, format_error};
