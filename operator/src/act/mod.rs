//! Executes plans.
//!
//! - [`membership`] executes the planned step. [`mod@ensure`] creates and updates a cluster's objects. Both use
//!   [`objects`].
//! - [`auth`] changes users and roles.
//! - [`pv`] retains a PV while its pod restarts. If RBAC forbids that, [`pvc_finalizer`] protects the PVC instead.

mod auth;
mod ensure;
mod membership;
mod objects;
pub mod pv;
pub mod pvc_finalizer;
mod refusal;
mod resize;

pub use auth::{change as change_auth, save_login};
pub use ensure::{describe_pod, ensure_all, sync_inherited, sync_pod_monitor};
pub use membership::{Error, execute, leader_client};
pub use objects::{
    Error as ObjectsError, NamespacedObject, apply, delete, dry_run_create, dry_run_expand, ensure, ignore_gone,
    ignore_not_found, is_namespace_terminating, patch_metadata, set_finalizer,
};
pub use refusal::{Refusals, format_error, is_invalid, is_rejection};
