//! The data model of the status report.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::ResourceExt;
use quorate_operator::crd::condition;
use quorate_operator::crd::label;
use quorate_operator::crd::maintenance::UpdateStatus;
use quorate_operator::crd::status::{MemberStatus, Phase, RecoveryStatus, Role, Step};
use quorate_operator::crd::v1alpha1::JoinStatus;
use quorate_operator::desired::name;
use quorate_operator::desired::pod::CONTAINER;
use serde::Serialize;

use super::backups::{self, Backups};
use super::certificate::{self, Certificate};
use crate::observe::{ClusterObjects, Gauges};

const MAX_EVENTS: usize = 8;

/// Everything that `status` prints. Scripts read it as JSON, so fields may be added but not renamed.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub name: String,
    pub namespace: String,
    pub created: Option<Time>,
    pub phase: Option<Phase>,
    pub message: String,
    /// Whether the operator has yet to observe the latest generation.
    pub is_behind: bool,
    /// Whether an operator runs. `None` if that is unknown.
    pub has_operator: Option<bool>,
    /// Desired number of members.
    pub replicas: i32,
    /// Ready and desired voting members, such as `2/3`.
    pub ready: String,
    pub leader: Option<String>,
    pub version: Option<String>,
    pub image: Option<String>,
    pub cluster_id: Option<String>,
    pub client_endpoint: Option<String>,
    pub client_secret: Option<String>,
    pub quota_bytes: Option<u64>,
    /// The last recovery from a lost quorum.
    pub recovery: Option<RecoveryStatus>,
    /// The adoption of a running cluster.
    pub join: Option<JoinStatus>,
    /// Status of the latest rolling update caused by a change in the operator's defaults, such as the image.
    pub update: Option<UpdateStatus>,
    /// The reconcile step in progress.
    pub step: Option<Step>,
    /// Conditions that show a problem.
    pub conditions: Vec<Condition>,
    pub members: Vec<Member>,
    pub backups: Vec<Backups>,
    pub certificates: Vec<Certificate>,
    /// PVCs of members that no longer exist.
    pub unused_volumes: Vec<Volume>,
    /// The last events, the oldest first.
    pub events: Vec<EventSummary>,
    /// Missing information, with the reasons.
    pub notes: Vec<String>,
    pub now: Time,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    pub name: String,
    pub id: Option<String>,
    pub role: Option<Role>,
    pub ready: bool,
    pub version: Option<String>,
    /// Size of the database as the operator reports it, rounded. `database_bytes` has the exact size if the member
    /// responded.
    pub database_size: Option<String>,
    pub database_bytes: Option<u64>,
    /// Number of committed Raft entries that this member hasn't applied. If the member didn't respond, this is the
    /// operator's value, which is rounded down to a power of ten.
    pub lag: Option<u64>,
    pub node: Option<String>,
    pub restarts: Option<i32>,
    pub volume: Option<Volume>,
    /// Why the member can't run, or why it is being removed.
    pub message: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    pub name: String,
    pub phase: String,
    pub size: Option<String>,
    /// Requested size, if it differs from the current size.
    pub wanted_size: Option<String>,
    pub created: Option<Time>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EventSummary {
    pub time: Option<Time>,
    #[serde(rename = "type")]
    pub type_: String,
    pub object: String,
    pub reason: String,
    pub message: String,
    pub count: i32,
}

pub fn report(found: &ClusterObjects) -> Report {
    let ClusterObjects {
        cluster,
        members: _,
        pods: _,
        pvcs: _,
        secrets,
        schedules: _,
        backups: _,
        has_operator,
        events,
        gauges,
        warnings,
        now,
    } = found;
    let status = cluster.status.clone().unwrap_or_default();
    let unseen = cluster.metadata.generation > status.observed_generation;
    let message = status.message.unwrap_or_else(|| "no operator has looked at it yet; is one running?".to_owned());
    let mut certificates: Vec<Certificate> = secrets.iter().filter_map(certificate::from_secret).collect();
    certificates.sort_by(|one, other| one.secret.cmp(&other.secret));
    let unused = unused_pvcs(found);
    Report {
        name: cluster.name_any(),
        namespace: cluster.namespace().unwrap_or_default(),
        created: cluster.metadata.creation_timestamp.clone(),
        phase: status.phase,
        message,
        is_behind: status.phase.is_some() && unseen,
        has_operator: *has_operator,
        replicas: cluster.spec.replicas,
        ready: status.ready.unwrap_or_else(|| format!("0/{}", cluster.spec.replicas)),
        leader: status.leader,
        version: status.version,
        image: status.image,
        cluster_id: status.cluster_id,
        client_endpoint: status.client_endpoint,
        client_secret: status.client_secret,
        quota_bytes: gauges.values().filter_map(|gauges| gauges.quota_bytes).max(),
        recovery: status.recovery,
        join: status.join,
        update: status.update,
        step: status.step,
        conditions: status.conditions.into_iter().filter(|condition| !is_healthy(condition)).collect(),
        members: members(found, status.members),
        backups: backups::summarize(found),
        certificates,
        unused_volumes: unused.iter().copied().map(describe).collect(),
        events: last_events(found, events),
        notes: warnings.iter().cloned().chain(leftover_pvc_warning(found, &unused)).collect(),
        now: Time(*now),
    }
}

/// Returns true if the condition reports no problem. `Progressing` and `Ready` are fine whether they are true or false:
/// while the operator changes a cluster, it isn't ready.
fn is_healthy(found: &Condition) -> bool {
    match found.type_.as_str() {
        condition::PROGRESSING | condition::READY => true,
        condition::DEGRADED | condition::STALLED => found.status == "False",
        _ => found.status == "True",
    }
}

/// Returns the members in the status, plus EtcdMembers that it doesn't list yet.
fn members(found: &ClusterObjects, mut statuses: Vec<MemberStatus>) -> Vec<Member> {
    for etcd_member in &found.members {
        if statuses.iter().all(|status| status.name != etcd_member.name_any()) {
            statuses.push(MemberStatus {
                name: etcd_member.name_any(),
                id: etcd_member.spec.id.clone(),
                ..MemberStatus::default()
            });
        }
    }
    let committed = found.gauges.values().filter_map(|gauges| gauges.committed).max();
    statuses.into_iter().map(|status| member(found, status, committed)).collect()
}

fn member(found: &ClusterObjects, status: MemberStatus, committed: Option<u64>) -> Member {
    let name = status.name;
    let etcd_member = found.members.iter().find(|etcd_member| etcd_member.name_any() == name);
    let leaves = etcd_member.and_then(|etcd_member| etcd_member.spec.leaves);
    let gauges = found.gauges.get(&name).copied().unwrap_or_default();
    let Gauges { applied, database_bytes, .. } = gauges;
    let volume = found.pvcs.iter().find(|pvc| pvc.name_any() == name::pvc(&name));
    Member {
        restarts: found.pods.iter().find(|pod| pod.name_any() == name).and_then(restarts),
        volume: volume.map(describe),
        lag: committed
            .zip(applied)
            .map(|(committed, applied)| committed.saturating_sub(applied))
            .or_else(|| status.lag?.try_into().ok()),
        message: status.message.or_else(|| leaves.map(|why| format!("has to leave ({why:?})"))),
        name,
        id: status.id,
        role: status.role,
        ready: status.ready,
        version: status.version,
        database_size: status.database_size,
        database_bytes,
        node: status.node,
    }
}

/// Returns how often Kubernetes has restarted the server in this pod.
pub fn restarts(pod: &Pod) -> Option<i32> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    containers.iter().find(|container| container.name == CONTAINER).map(|container| container.restart_count)
}

fn describe(pvc: &PersistentVolumeClaim) -> Volume {
    let status = pvc.status.as_ref();
    let size = status.and_then(|status| Some(status.capacity.as_ref()?.get("storage")?.0.clone()));
    let requests = pvc.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let wanted = requests.and_then(|requests| Some(requests.get("storage")?.0.clone()));
    Volume {
        name: pvc.name_any(),
        phase: status.and_then(|status| status.phase.clone()).unwrap_or_default(),
        wanted_size: wanted.filter(|wanted| size.as_ref() != Some(wanted)),
        size,
        created: pvc.metadata.creation_timestamp.clone(),
    }
}

/// Returns the PVCs without an EtcdMember. Returns none if EtcdMembers can't be listed, because every PVC would then
/// look unused.
fn unused_pvcs(found: &ClusterObjects) -> Vec<&PersistentVolumeClaim> {
    let used: BTreeSet<String> = found.members.iter().map(|etcd_member| name::pvc(&etcd_member.name_any())).collect();
    let hides_members =
        found.members.is_empty() && found.cluster.status.as_ref().is_some_and(|status| !status.members.is_empty());
    if hides_members {
        return Vec::new();
    }
    let is_ours =
        |pvc: &&PersistentVolumeClaim| pvc.labels().contains_key(label::MEMBER) && !used.contains(&pvc.name_any());
    found.pvcs.iter().filter(is_ours).collect()
}

/// Returns a warning about unused PVCs of a deleted EtcdCluster of the same name.
fn leftover_pvc_warning(found: &ClusterObjects, unused: &[&PersistentVolumeClaim]) -> Option<String> {
    let is_earlier = |pvc: &&PersistentVolumeClaim| {
        let origin = pvc.annotations().get(label::DATA_OF);
        origin.is_some() && origin != found.cluster.metadata.uid.as_ref()
    };
    let names: Vec<String> = unused.iter().copied().filter(is_earlier).map(ResourceExt::name_any).collect();
    (!names.is_empty()).then(|| {
        format!(
            "{} have the data of another cluster of this name; \
             docs/operator/restore.md#from-the-volumes-of-a-deleted-cluster says how to start from it",
            names.join(", ")
        )
    })
}

fn last_events(found: &ClusterObjects, events: &[Event]) -> Vec<EventSummary> {
    let cluster = found.cluster.name_any();
    let members: BTreeSet<String> = found.members.iter().map(ResourceExt::name_any).collect();
    let volumes: BTreeSet<String> = found.pvcs.iter().map(ResourceExt::name_any).collect();
    let is_ours = |event: &&Event| {
        let object = &event.involved_object;
        let name = object.name.clone().unwrap_or_default();
        match object.kind.as_deref() {
            Some("EtcdCluster") => name == cluster,
            Some("EtcdMember" | "Pod") => members.contains(&name),
            Some("PersistentVolumeClaim") => volumes.contains(&name),
            _ => false,
        }
    };
    let mut ours: Vec<&Event> = events.iter().filter(is_ours).collect();
    // Prefer warnings and EtcdCluster events. The Normal events of each pod start would crowd them out.
    let is_notable = |event: &Event| {
        event.type_.as_deref() == Some("Warning") || event.involved_object.kind.as_deref() == Some("EtcdCluster")
    };
    ours.sort_by_key(|event| (is_notable(event), time_of(event)));
    let mut shown = ours.split_off(ours.len().saturating_sub(MAX_EVENTS));
    shown.sort_by_key(|event| time_of(event));
    shown.into_iter().map(summarize_event).collect()
}

/// Returns an event's time. core/v1 and events.k8s.io/v1 store it in different fields.
fn time_of(event: &Event) -> Option<Timestamp> {
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref()).map(|time| time.0);
    let last = event.last_timestamp.as_ref().map(|time| time.0);
    let once = event.event_time.as_ref().map(|time| time.0);
    let created = event.metadata.creation_timestamp.as_ref().map(|time| time.0);
    series.or(last).or(once).or(created)
}

/// Summarizes an event, with the time of its last occurrence.
pub fn summarize_event(event: &Event) -> EventSummary {
    let object = &event.involved_object;
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    EventSummary {
        time: time_of(event).map(Time),
        type_: text(&event.type_),
        object: format!("{}/{}", text(&object.kind), text(&object.name)),
        reason: text(&event.reason),
        message: text(&event.message).trim().to_owned(),
        count: event.series.as_ref().and_then(|series| series.count).or(event.count).unwrap_or(1),
    }
}
