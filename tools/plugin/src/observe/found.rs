//! Collects a cluster's objects and metrics, as far as RBAC allows.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod, Secret};
use kube::ResourceExt;
use kube::api::ListParams;
use quorate_operator::crd::{EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdMember};

use super::gauges::{self, Gauges};
use super::operator;
use crate::Error;
use crate::access::Access;

/// Limit on the events that are read from the namespace.
const EVENTS_LIMIT: u32 = 1000;

/// A cluster and its objects.
#[derive(Clone, Debug)]
pub struct Found {
    pub cluster: EtcdCluster,
    pub members: Vec<EtcdMember>,
    pub pods: Vec<Pod>,
    pub volumes: Vec<PersistentVolumeClaim>,
    pub secrets: Vec<Secret>,
    /// Schedules and backups of the whole namespace.
    pub schedules: Vec<EtcdBackupSchedule>,
    pub backups: Vec<EtcdBackup>,
    /// Whether an operator is running. `None` if that is unknown.
    pub has_operator: Option<bool>,
    /// Events of the whole namespace.
    pub events: Vec<Event>,
    /// Metrics of the members, by name.
    pub gauges: BTreeMap<String, Gauges>,
    /// Missing information, with the reasons.
    pub notes: Vec<String>,
    pub now: Timestamp,
}

/// Reads a cluster and its objects. Only a failure to read the EtcdCluster is an error; other failures become warnings.
pub async fn read(access: &Access, name: &str) -> Result<Found, Error> {
    let cluster = access.cluster(name).await?;
    let all = ListParams::default().limit(EVENTS_LIMIT);
    let (members, pods, volumes, secrets, events) = tokio::join!(
        access.list_of::<EtcdMember>(name),
        access.list_of::<Pod>(name),
        access.list_of::<PersistentVolumeClaim>(name),
        access.list_of::<Secret>(name),
        access.list::<Event>(&all),
    );
    let every = ListParams::default();
    let (schedules, backups, has_operator) = tokio::join!(
        access.list::<EtcdBackupSchedule>(&every),
        access.list::<EtcdBackup>(&every),
        operator::runs(access)
    );
    let mut notes = Vec::new();
    let pods = or_note(pods, "restarts", &mut notes);
    let gauges = match gauges::read(access, &running(&pods)).await {
        Ok(gauges) => gauges,
        Err(error) => {
            notes.push(format!("lag is not shown: {error}"));
            BTreeMap::new()
        }
    };
    Ok(Found {
        cluster,
        members: or_note(members, "new members", &mut notes),
        pods,
        volumes: or_note(volumes, "volumes", &mut notes),
        secrets: or_note(secrets, "certificates", &mut notes),
        schedules: or_note(schedules, "schedules", &mut notes),
        backups: or_note(backups, "backups", &mut notes),
        has_operator,
        events: or_note(events, "events", &mut notes),
        gauges,
        notes,
        now: Timestamp::now(),
    })
}

fn running(pods: &[Pod]) -> Vec<String> {
    pods.iter().filter(|pod| is_running(pod)).map(ResourceExt::name_any).collect()
}

pub fn is_running(pod: &Pod) -> bool {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Running")
}

fn or_note<T>(list: Result<Vec<T>, Error>, what: &str, notes: &mut Vec<String>) -> Vec<T> {
    list.unwrap_or_else(|error| {
        notes.push(format!("{what} are not shown: {error}"));
        Vec::new()
    })
}
