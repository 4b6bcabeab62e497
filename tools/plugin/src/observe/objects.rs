//! Collects a cluster's objects and metrics, as far as RBAC allows.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod, Secret};
use kube::ResourceExt;
use kube::api::ListParams;
use quorate_operator::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdMember};

use super::gauges::{self, Gauges};
use super::operator;
use crate::Error;
use crate::kube_client::KubeClient;

/// Limit on the events that are read from the namespace.
const EVENTS_LIMIT: u32 = 1000;

/// A cluster and its objects.
#[derive(Clone, Debug)]
pub struct ClusterObjects {
    pub cluster: EtcdCluster,
    pub members: Vec<EtcdMember>,
    pub pods: Vec<Pod>,
    pub pvcs: Vec<PersistentVolumeClaim>,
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
    pub warnings: Vec<String>,
    pub now: Timestamp,
}

/// Reads a cluster and its objects. Only a failure to read the EtcdCluster is an error; other failures become warnings.
pub async fn read(access: &KubeClient, name: &str) -> Result<ClusterObjects, Error> {
    let cluster = access.cluster(name).await?;
    let all = ListParams::default().limit(EVENTS_LIMIT);
    let (members, pods, pvcs, secrets, events) = tokio::join!(
        access.list_for_cluster::<EtcdMember>(name),
        access.list_for_cluster::<Pod>(name),
        access.list_for_cluster::<PersistentVolumeClaim>(name),
        access.list_for_cluster::<Secret>(name),
        access.list::<Event>(&all),
    );
    let every = ListParams::default();
    let (schedules, backups, has_operator) = tokio::join!(
        access.list::<EtcdBackupSchedule>(&every),
        access.list::<EtcdBackup>(&every),
        operator::is_running(access)
    );
    let mut warnings = Vec::new();
    let pods = or_warn(pods, "restarts", &mut warnings);
    let gauges = match gauges::read(access, &running(&pods)).await {
        Ok(gauges) => gauges,
        Err(error) => {
            warnings.push(format!("lag is not shown: {error}"));
            BTreeMap::new()
        }
    };
    Ok(ClusterObjects {
        cluster,
        members: or_warn(members, "new members", &mut warnings),
        pods,
        pvcs: or_warn(pvcs, "volumes", &mut warnings),
        secrets: or_warn(secrets, "certificates", &mut warnings),
        schedules: or_warn(schedules, "schedules", &mut warnings),
        backups: or_warn(backups, "backups", &mut warnings),
        has_operator,
        events: or_warn(events, "events", &mut warnings),
        gauges,
        warnings,
        now: Timestamp::now(),
    })
}

fn running(pods: &[Pod]) -> Vec<String> {
    pods.iter().filter(|pod| is_running(pod)).map(ResourceExt::name_any).collect()
}

pub fn is_running(pod: &Pod) -> bool {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Running")
}

fn or_warn<T>(list: Result<Vec<T>, Error>, what: &str, warnings: &mut Vec<String>) -> Vec<T> {
    list.unwrap_or_else(|error| {
        warnings.push(format!("{what} are not shown: {error}"));
        Vec::new()
    })
}
