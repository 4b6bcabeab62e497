//! The observed state of a cluster: the planner's only input.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;

use super::fleet::Fleet;
use super::follower::Mirrored;
use super::members::etcd::{Etcd, Row, View};
use super::pod;
use crate::certificates::Certificates;
use crate::crd::auth::AuthStatus;
use crate::crd::condition::Reason;
use crate::crd::member::Leaves;
use crate::crd::status::{EtcdClusterStatus, RestoredStatus};
use crate::crd::storage::{Medium, Policy};
use crate::crd::{EtcdCluster, EtcdMember, label};
use crate::desired::backup::origin::From;
use crate::desired::platform::Platform;
use crate::desired::volume;

/// A PVC that is pending for longer than this is reported in the status.
const PROVIDED: SignedDuration = SignedDuration::from_secs(30);

/// A snapshot of the Kubernetes and etcd state from which the next step is planned.
#[derive(Clone, Debug)]
pub struct World {
    pub cluster: EtcdCluster,
    /// Members of the cluster, sorted by name.
    pub members: Vec<Member>,
    /// Members that an EtcdRestore replaces. They are stopped, but their data still exists.
    pub retired: Vec<Member>,
    /// The EtcdRestore that is replacing the cluster's data.
    pub restore: Option<RestoreRequest>,
    /// Names of EtcdMembers that belong to an earlier cluster of the same name.
    pub left: Vec<String>,
    /// PVCs left by an earlier cluster of the same name. Empty once this cluster has formed.
    pub kept: Vec<PersistentVolumeClaim>,
    pub fleet: Fleet,
    /// Whether a backup of the cluster is being taken.
    pub is_backed_up: bool,
    /// Sizes for which the API server has rejected a PVC expansion.
    pub refused_sizes: Vec<Quantity>,
    /// Status of the migration mirror, or why it isn't available.
    pub mirrored: Option<Result<Mirrored, String>>,
    pub etcd: Etcd,
    pub now: Timestamp,
    /// Image for members if the spec doesn't name one.
    pub default_image: String,
    /// Image for pods that run `quorate-backup`.
    pub worker_image: String,
    pub platform: Platform,
    /// Data that the first member starts from.
    pub from: From,
    pub certificates: Certificates,
    /// Random name for a new member. No existing member has it.
    pub fresh_name: String,
    /// Result of this reconcile's check of users and roles. `None` if nothing was checked.
    pub auth: Option<Authentication>,
}

/// State of users, roles and authentication.
#[derive(Clone, Debug, PartialEq)]
pub struct Authentication {
    pub status: AuthStatus,
    /// Whether users, roles and authentication match the spec.
    pub is_ready: bool,
    pub reason: Reason,
    pub message: String,
    /// Descriptions of the changes that were made.
    pub done: Vec<String>,
}

impl Authentication {
    pub fn new(status: AuthStatus, reason: Reason, message: String) -> Self {
        let is_ready = matches!(reason, Reason::AuthAsDeclared | Reason::AuthOff);
        Self { status, is_ready, reason, message, done: Vec::new() }
    }
}

/// Returns the ids of members whose pods are being deleted, or are gone.
pub fn leaving(members: &[Member], rows: &[Row]) -> BTreeSet<u64> {
    let goes = |member: &&Member| member.pod.as_ref().is_none_or(pod::is_leaving);
    members.iter().filter(goes).filter_map(|member| Some(member.row(rows)?.id)).collect()
}

/// An EtcdRestore in progress.
#[derive(Clone, Debug, PartialEq)]
pub struct RestoreRequest {
    pub name: String,
    pub uid: String,
    /// Id of the cluster whose data is replaced.
    pub replaces: u64,
    pub old_volumes: Policy,
    /// Description of the data that was fetched into the volume of the first new member.
    pub restored: Option<RestoredStatus>,
}

/// The Kubernetes objects of a member.
#[derive(Clone, Debug)]
pub struct Member {
    pub object: EtcdMember,
    pub pod: Option<Pod>,
    pub volume: Option<PersistentVolumeClaim>,
}

impl World {
    /// Returns the desired number of members. `replicas: 0` takes effect only once no running member has a terminating
    /// PVC. Until then, the previous number applies.
    pub fn wanted(&self) -> usize {
        match usize::try_from(self.cluster.spec.replicas).unwrap_or_default() {
            0 if self.members.iter().any(Member::would_lose_data) => {
                self.cluster.status.as_ref().and_then(EtcdClusterStatus::wanted).unwrap_or(1)
            }
            wanted => wanted,
        }
    }

    /// Returns the id that the cluster reported when it formed.
    pub fn cluster_id(&self) -> Option<u64> {
        let id = self.cluster.formed_id()?;
        // A cluster that is being replaced has no id any more.
        self.restore.as_ref().is_none_or(|restore| restore.replaces != id).then_some(id)
    }

    /// Returns whether other Kubernetes clusters also have members of this cluster.
    pub fn is_spanning(&self) -> bool {
        self.cluster.spec.spanning().is_some()
    }

    /// Returns whether this EtcdCluster manages the member. Always true unless the cluster spans several Kubernetes
    /// clusters.
    pub fn is_own(&self, row: &Row) -> bool {
        !self.is_spanning() || self.member_of(row).is_some()
    }

    /// Returns the voters that this EtcdCluster manages.
    pub fn own_voters<'a>(&self, view: &'a View) -> impl Iterator<Item = &'a Row> {
        view.voters().filter(|row| self.is_own(row))
    }

    /// Returns whether the member's EtcdMember has `spec.leaves` set.
    pub fn is_dismissed(&self, row: &Row) -> bool {
        self.member_of(row).is_some_and(|member| member.object.spec.leaves.is_some())
    }

    pub fn member_of(&self, row: &Row) -> Option<&Member> {
        self.members.iter().find(|member| member.is(row))
    }

    /// Returns the name of a member, and what prevents it from running.
    pub fn with_obstacle(&self, row: &Row) -> String {
        let obstacle = self.member_of(row).map(|member| member.obstacle_in_brackets(self.now));
        row.name.clone() + &obstacle.unwrap_or_default()
    }

    pub fn has_volumes(&self) -> bool {
        self.cluster.spec.storage.medium == Medium::Disk
    }
}

impl Member {
    pub fn name(&self) -> String {
        self.object.name_any()
    }

    /// Returns why the member can't run: a problem with its pod, or a PVC that isn't provisioned.
    pub fn obstacle(&self, now: Timestamp) -> Option<String> {
        self.pod.as_ref().and_then(pod::obstacle).or_else(|| self.unprovided(now))
    }

    /// Returns why the member can't run, in parentheses for appending to a message, or an empty string.
    pub fn obstacle_in_brackets(&self, now: Timestamp) -> String {
        self.obstacle(now).map(|why| format!(" ({why})")).unwrap_or_default()
    }

    fn unprovided(&self, now: Timestamp) -> Option<String> {
        let claim = self.volume.as_ref()?;
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        let made = claim.metadata.creation_timestamp.as_ref()?.0;
        let waits = phase == Some("Pending") && now.duration_since(made) > PROVIDED;
        let class = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref()).unwrap_or_default();
        waits.then(|| {
            format!(
                "its PVC {} isn't provisioned: check the PVC's events and the storage class {class:?}",
                claim.name_any()
            )
        })
    }

    /// Returns whether the member has a PVC that wasn't deleted.
    pub fn has_claim(&self) -> bool {
        self.volume.as_ref().is_some_and(|claim| claim.metadata.deletion_timestamp.is_none())
    }

    /// Returns whether the member's PVC was deleted while its pod runs. Kubernetes deletes the data when the pod
    /// terminates.
    pub fn would_lose_data(&self) -> bool {
        let is_deleted = |claim: &PersistentVolumeClaim| claim.metadata.deletion_timestamp.is_some();
        self.volume.as_ref().is_some_and(is_deleted) && self.pod.as_ref().is_some_and(|pod| !pod::is_leaving(pod))
    }

    /// Returns whether the backup's data is already in the member's volume. An EtcdRestore fetches it before any member is replaced.
    pub fn has_fetched(&self) -> bool {
        self.volume.as_ref().is_some_and(|claim| claim.labels().contains_key(label::RESTORE))
    }

    /// Returns the name of the PV that the operator retains for the member.
    pub fn kept_disk(&self) -> Option<&str> {
        self.object.annotations().get(label::DISK).map(String::as_str)
    }

    /// Returns whether the operator's finalizer protects the PVC.
    pub fn is_held(&self) -> bool {
        self.volume.as_ref().is_some_and(volume::is_held)
    }

    /// Returns the uid of the EtcdRestore that replaces the member.
    pub fn successor(&self) -> Option<&str> {
        self.object.annotations().get(label::SUCCESSOR).map(String::as_str)
    }

    /// Returns whether an EtcdRestore replaces the member.
    pub fn is_retired(&self) -> bool {
        self.object.spec.leaves == Some(Leaves::Restored)
    }

    pub fn id(&self) -> Option<u64> {
        u64::from_str_radix(self.object.spec.id.as_ref()?, 16).ok()
    }

    pub fn row<'a>(&self, rows: &'a [Row]) -> Option<&'a Row> {
        rows.iter().find(|row| self.is(row))
    }

    /// Matches a member list entry by id or peer URL, because either can change. A server that has lost part of its
    /// data rejoins with a new id at the same URL.
    fn is(&self, row: &Row) -> bool {
        self.id() == Some(row.id) || row.has(&self.object.spec.peer_url)
    }
}
