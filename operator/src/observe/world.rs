//! The observed state of a cluster: the planner's only input.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;

use super::fleet::Fleet;
use super::follower::MirrorReport;
use super::job::JobOutcome;
use super::members::etcd::{ClusterView, EtcdState, MemberEntry};
use super::pod;
use crate::certificates::Certificates;
use crate::crd::auth::AuthStatus;
use crate::crd::condition::Reason;
use crate::crd::label;
use crate::crd::member::Leaves;
use crate::crd::status::RestoredStatus;
use crate::crd::storage::{Medium, Policy};
use crate::crd::v1alpha1::{EtcdCluster, EtcdClusterStatus, EtcdMember};
use crate::desired::backup::origin::BootstrapSource;
use crate::desired::platform::Platform;
use crate::desired::{database, volume};

/// A PVC that is pending for longer than this is reported in the status.
const PROVISIONING_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// A snapshot of the Kubernetes and etcd state from which the next step is planned.
#[derive(Clone, Debug)]
pub struct World {
    pub cluster: EtcdCluster,
    /// Members of the cluster, sorted by name.
    pub members: Vec<Member>,
    /// Members that an EtcdRestore replaces. They are stopped, but their data still exists.
    pub retired: Vec<Member>,
    /// The EtcdRestore that is replacing the cluster's data.
    pub restore: Option<ActiveRestore>,
    /// Names of EtcdMembers that belong to an earlier cluster of the same name.
    pub stale_members: Vec<String>,
    /// PVCs left by an earlier cluster of the same name. Empty once this cluster has formed.
    pub retained_pvcs: Vec<PersistentVolumeClaim>,
    /// The known zones by member name. Empty unless there are more members than desired.
    pub zones: BTreeMap<String, String>,
    /// Nodes on which members may run, each with whether it accepts pods now. Empty unless members share a node.
    pub nodes: BTreeMap<String, bool>,
    pub fleet: Fleet,
    /// Whether a backup of the cluster is being taken.
    pub is_backup_running: bool,
    /// Sizes for which the API server has rejected a PVC expansion.
    pub refused_sizes: Vec<Quantity>,
    /// Status of the migration mirror, or why it isn't available.
    pub mirror: Option<Result<MirrorReport, String>>,
    pub etcd: EtcdState,
    pub now: Timestamp,
    /// Image for members if the spec doesn't name one.
    pub default_image: String,
    /// Image for pods that run `quorate-backup`.
    pub worker_image: String,
    pub platform: Platform,
    /// Data that the first member starts from.
    pub bootstrap_source: BootstrapSource,
    /// The Job that compares retained PVCs with the store, if a recovery needs it.
    pub pvc_comparison: Option<JobOutcome>,
    /// The Jobs that compare a survivor with the store of each schedule, by the name of the schedule.
    pub survivor_comparisons: BTreeMap<String, JobOutcome>,
    pub certificates: Certificates,
    /// Random name for a new member. No existing member has it.
    pub new_member_name: String,
    /// Result of this reconcile's check of users and roles. `None` if nothing was checked.
    pub auth: Option<AuthOutcome>,
    /// The condition `PolicyReady` after this reconcile.
    pub policy_ready: Option<Condition>,
}

/// State of users, roles and authentication.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthOutcome {
    pub status: AuthStatus,
    /// Whether users, roles and authentication match the spec.
    pub is_ready: bool,
    pub reason: Reason,
    pub message: String,
    /// Descriptions of the changes that were made.
    pub changes: Vec<String>,
}

impl AuthOutcome {
    pub fn new(status: AuthStatus, reason: Reason, message: String) -> Self {
        let is_ready = matches!(reason, Reason::AuthAsDeclared | Reason::AuthOff);
        Self { status, is_ready, reason, message, changes: Vec::new() }
    }
}

/// Returns the ids of members whose pods are being deleted, or are gone.
pub fn terminating_ids(members: &[Member], entries: &[MemberEntry]) -> BTreeSet<u64> {
    let is_terminating = |member: &&Member| member.pod.as_ref().is_none_or(pod::is_terminating);
    members.iter().filter(is_terminating).filter_map(|member| Some(member.entry(entries)?.id)).collect()
}

/// An EtcdRestore in progress.
#[derive(Clone, Debug, PartialEq)]
pub struct ActiveRestore {
    pub name: String,
    pub uid: String,
    /// Id of the cluster whose data is replaced.
    pub replaces: u64,
    pub old_volumes: Policy,
    /// Description of the data that was fetched into the volume of the first new member.
    pub restored: Option<RestoredStatus>,
    /// Size of that data.
    pub database_size: Option<Quantity>,
}

/// The Kubernetes objects of a member.
#[derive(Clone, Debug)]
pub struct Member {
    pub object: EtcdMember,
    pub pod: Option<Pod>,
    pub pvc: Option<PersistentVolumeClaim>,
}

impl World {
    /// Returns the desired number of members, normally `spec.replicas`.
    ///
    /// If that is 0 while a running member's PVC is marked for deletion, returns the previous number instead. Stopping
    /// that member's pod would let Kubernetes delete the PVC and its data. Hibernation waits for a join too.
    pub fn desired_replicas(&self) -> usize {
        let wanted = match usize::try_from(self.cluster.spec.replicas).unwrap_or_default() {
            0 if self.members.iter().any(Member::would_lose_data) || self.cluster.is_joining() => {
                self.cluster.status.as_ref().and_then(EtcdClusterStatus::wanted).unwrap_or(1)
            }
            wanted => wanted,
        };
        wanted.min(self.max_replicas_before_cut_over().unwrap_or(wanted))
    }

    /// The old members of a join stay a majority, so that they serve whatever happens to the new ones. A single old
    /// member can't, because clients need a new voter to move to.
    fn max_replicas_before_cut_over(&self) -> Option<usize> {
        let view = self.etcd.view().filter(|_| self.cluster.is_joining() && !self.cluster.spec.cut_over)?;
        view.voters().filter(|entry| !self.is_local(entry)).count().checked_sub(1).filter(|max| *max > 0)
    }

    /// Returns the id that the cluster reported when it formed.
    pub fn cluster_id(&self) -> Option<u64> {
        let id = self.cluster.formed_id()?;
        // While an EtcdRestore replaces the cluster, the old cluster id no longer applies.
        self.restore.as_ref().is_none_or(|restore| restore.replaces != id).then_some(id)
    }

    /// Returns whether other Kubernetes clusters also have members of this cluster.
    pub fn is_spanning(&self) -> bool {
        self.cluster.spec.spanning().is_some()
    }

    /// Returns whether this EtcdCluster manages the member. Always true unless the cluster spans several Kubernetes
    /// clusters, or a join is in progress.
    pub fn is_local(&self, entry: &MemberEntry) -> bool {
        !self.cluster.has_remote_members() || self.member_of(entry).is_some()
    }

    /// Returns the voters that this EtcdCluster manages.
    pub fn local_voters<'a>(&self, view: &'a ClusterView) -> impl Iterator<Item = &'a MemberEntry> {
        view.voters().filter(|entry| self.is_local(entry))
    }

    /// Returns whether the member's EtcdMember has `spec.leaves` set.
    pub fn is_marked_for_removal(&self, entry: &MemberEntry) -> bool {
        self.member_of(entry).is_some_and(|member| member.object.spec.leaves.is_some())
    }

    pub fn member_of(&self, entry: &MemberEntry) -> Option<&Member> {
        self.members.iter().find(|member| member.matches_entry(entry))
    }

    /// Returns the name of a member, and what prevents it from running.
    pub fn describe_member(&self, entry: &MemberEntry) -> String {
        let blocker = self.member_of(entry).map(|member| member.blocked_suffix(self.now));
        entry.name.clone() + &blocker.unwrap_or_default()
    }

    /// Returns the leader priority that `spec.policy` gives a member, or the server's default.
    pub fn leader_priority(&self, entry: &MemberEntry) -> i32 {
        self.cluster.policy().and_then(|(_, managed)| managed.leader_priorities.get(&entry.name).copied()).unwrap_or(1)
    }

    fn fetch_report(&self) -> Option<serde_json::Value> {
        let output = self.members.iter().filter_map(|member| member.pod.as_ref()).find_map(pod::fetch_message)?;
        output.lines().rev().find_map(|line| serde_json::from_str(line).ok())
    }

    /// Returns the report of the init container that restored the first member's data.
    pub fn restore_report(&self) -> Option<serde_json::Value> {
        self.fetch_report()?.get("restored").cloned()
    }

    /// Returns whether that container has found nothing to restore.
    pub fn is_store_empty(&self) -> bool {
        self.fetch_report().is_some_and(|report| report["empty"] == true)
    }

    pub fn restore_warning(&self) -> Option<String> {
        Some(self.restore_report()?.get("warning")?.as_str()?.to_owned())
    }

    /// Returns how long a member may need to read or receive the database.
    pub fn database_read_time(&self) -> SignedDuration {
        let reported = self.etcd.view().and_then(|view| view.statuses.values().map(|one| one.database_bytes).max());
        database::read_time(reported.unwrap_or_default() as f64).try_into().unwrap_or_default()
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
    pub fn blocked_reason(&self, now: Timestamp) -> Option<String> {
        self.pod.as_ref().and_then(pod::blocked_reason).or_else(|| self.pending_pvc_reason(now))
    }

    /// Returns why the member can't run, in parentheses for appending to a message, or an empty string.
    pub fn blocked_suffix(&self, now: Timestamp) -> String {
        self.blocked_reason(now).map(|why| format!(" ({why})")).unwrap_or_default()
    }

    fn pending_pvc_reason(&self, now: Timestamp) -> Option<String> {
        let pvc = self.pvc.as_ref()?;
        let phase = pvc.status.as_ref().and_then(|status| status.phase.as_deref());
        let created = pvc.metadata.creation_timestamp.as_ref()?.0;
        let is_overdue = phase == Some("Pending") && now.duration_since(created) > PROVISIONING_TIMEOUT;
        let class = pvc.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref()).unwrap_or_default();
        is_overdue.then(|| {
            format!(
                "its PVC {} isn't provisioned: check the PVC's events and the storage class {class:?}",
                pvc.name_any()
            )
        })
    }

    /// Returns whether the member has a PVC that wasn't deleted.
    pub fn has_live_pvc(&self) -> bool {
        self.pvc.as_ref().is_some_and(|pvc| pvc.metadata.deletion_timestamp.is_none())
    }

    /// Returns whether the member's PVC was deleted while its pod runs. Kubernetes deletes the data when the pod
    /// terminates.
    pub fn would_lose_data(&self) -> bool {
        let is_deleted = |pvc: &PersistentVolumeClaim| pvc.metadata.deletion_timestamp.is_some();
        self.pvc.as_ref().is_some_and(is_deleted) && self.pod.as_ref().is_some_and(|pod| !pod::is_terminating(pod))
    }

    /// Returns whether the backup's data is already in the member's volume. An EtcdRestore fetches it before any member
    /// is replaced.
    pub fn has_fetched_backup(&self) -> bool {
        self.pvc.as_ref().is_some_and(|pvc| pvc.labels().contains_key(label::RESTORE))
    }

    /// Returns the name of the PV that the operator retains for the member.
    pub fn retained_pv(&self) -> Option<&str> {
        self.object.annotations().get(label::DISK).map(String::as_str)
    }

    /// Returns whether the operator's finalizer protects the PVC.
    pub fn has_pvc_finalizer(&self) -> bool {
        self.pvc.as_ref().is_some_and(volume::has_finalizer)
    }

    /// Returns the uid of the EtcdRestore that replaces the member.
    pub fn retired_by(&self) -> Option<&str> {
        self.object.annotations().get(label::SUCCESSOR).map(String::as_str)
    }

    /// Returns whether an EtcdRestore replaces the member.
    pub fn is_retired(&self) -> bool {
        self.object.spec.leaves == Some(Leaves::Restored)
    }

    pub fn id(&self) -> Option<u64> {
        u64::from_str_radix(self.object.spec.id.as_ref()?, 16).ok()
    }

    pub fn entry<'a>(&self, entries: &'a [MemberEntry]) -> Option<&'a MemberEntry> {
        entries.iter().find(|entry| self.matches_entry(entry))
    }

    /// Matches a member list entry by id or peer URL, because either can change. A server that replaces itself after
    /// data loss rejoins with a new id at the same URL.
    fn matches_entry(&self, entry: &MemberEntry) -> bool {
        self.id() == Some(entry.id) || entry.has_peer_url(&self.object.spec.peer_url)
    }
}
