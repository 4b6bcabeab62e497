//! Decides what to do next. The functions are pure: from the observed state they compute a plan, which holds everything that is needed to
//! act and at most one step that changes the members.
//!
//! - [`membership`]: the order of precedence of all steps, and the one that comes next.
//! - [`grow`], [`shrink`], [`replace`]: the steps of each kind of change. Each can continue a change that was interrupted.
//! - [`recover`]: a new cluster after a permanent loss of the quorum, if the user consents. [`advice`]: what users are told until then.
//! - [`revive`]: a new cluster from the volumes of a deleted one. [`adopt`]: a cluster that was restored from a backup of Kubernetes.
//! - [`restore`]: replacement of a running cluster's data by a backup. [`restore_request`]: the `EtcdRestore` that asks for it.
//! - [`migrate`]: migration from another etcd. [`backup`], [`schedule`]: the resources of these names. [`rehearsal`]: test restores of
//!   backups.
//! - [`roll`]: restarts after a change of the resource. [`readdress`]: switching TLS among the members on or off. [`version`]: the image
//!   that members may run.
//! - [`update`]: changes of the operator itself that restart members. [`turn`]: how many clusters get one at a time. [`window`]: times for
//!   maintenance.
//! - [`volume`]: larger volumes. [`detach`]: volumes that grow only while their members are stopped. [`quota`]: a larger quota of the database. [`space`]: databases that are full, or have much free space.
//! - [`claim`]: claims that were deleted while their pods run. [`disk`]: disks that are retained without their claims.
//! - [`auth`]: users, roles and permissions. [`mistake`]: what is valid, but probably not wanted.
//! - [`presence`]: which members need a pod and a volume. [`quorum_rules`]: which steps are safe for the quorum.
//! - [`readiness`]: the conditions that all kinds have. [`step`]: the types of a plan. [`cron`]: cron lines and time zones.

pub mod adopt;
pub mod advice;
pub mod auth;
pub mod backup;
pub mod claim;
pub mod cron;
pub mod detach;
pub mod disk;
pub mod grow;
pub mod membership;
pub mod migrate;
pub mod mistake;
pub mod presence;
pub mod quorum_rules;
pub mod quota;
pub mod readdress;
pub mod readiness;
pub mod recover;
pub mod rehearsal;
pub mod replace;
pub mod restore;
pub mod restore_request;
pub mod revive;
pub mod roll;
pub mod schedule;
pub mod shrink;
pub mod space;
pub mod step;
pub mod turn;
pub mod update;
pub mod version;
pub mod volume;
pub mod window;

pub use membership::next;
pub use step::{Decision, Situation, Step};

#[cfg(test)]
mod advice_test;
#[cfg(test)]
mod claim_test;
#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod fixture_claim;
#[cfg(test)]
mod membership_test;
#[cfg(test)]
mod readdress_test;
#[cfg(test)]
mod readiness_test;
#[cfg(test)]
mod recover_test;
#[cfg(test)]
mod restore_test;
#[cfg(test)]
mod revive_test;
#[cfg(test)]
mod roll_test;
#[cfg(test)]
mod space_test;
#[cfg(test)]
mod spanning_test;
#[cfg(test)]
mod update_test;
