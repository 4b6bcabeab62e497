//! The custom resources of `quorate.io/v1alpha1`.
//!
//! - [`cluster`]: `EtcdCluster`, the resource that describes a cluster. Its parts are [`storage`], [`settings`], [`tls`], [`mod@auth`],
//!   [`bootstrap`], [`pod`], [`services`], [`repair`] and [`maintenance`].
//! - [`status`]: the status of an `EtcdCluster`. [`condition`]: the names of its conditions and their reasons.
//! - [`mod@backup`], [`schedule`], [`restore`]: `EtcdBackup`, `EtcdBackupSchedule` and `EtcdRestore`. [`store`]: the place where backups
//!   are stored. [`rehearsal`]: test restores of backups.
//! - [`member`]: `EtcdMember`, the operator's own record of one member.
//! - [`label`]: labels and annotations of the objects that belong to a cluster.
//! - [`mod@reference`]: the reference page of all fields. [`named`] adds details that the definitions lack. [`values`]: the schema of a chart.
//! - `bounds`: limits for fields whose types belong to Kubernetes.

#![allow(clippy::duplicated_attributes, reason = "columns of a kind may have one type")]

pub mod auth;
pub mod backup;
pub mod bootstrap;
mod bounds;
pub mod cluster;
pub mod condition;
pub mod label;
pub mod maintenance;
pub mod member;
mod named;
pub mod pod;
pub mod reference;
pub mod rehearsal;
pub mod repair;
pub mod restore;
pub mod schedule;
pub mod services;
pub mod settings;
pub mod status;
pub mod storage;
pub mod store;
pub mod tls;
pub mod values;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use kube::CustomResourceExt;
use serde_json::json;

pub use backup::{EtcdBackup, EtcdBackupSpec};
pub use cluster::{EtcdCluster, EtcdClusterSpec};
pub use member::{EtcdMember, EtcdMemberSpec};
pub use restore::{EtcdRestore, EtcdRestoreSpec};
pub use schedule::{EtcdBackupSchedule, EtcdBackupScheduleSpec};

pub const GROUP: &str = "quorate.io";

/// Returns the custom resource definitions, each with the name of its file in `crds/`.
pub fn definitions() -> [(&'static str, CustomResourceDefinition); 5] {
    let mut definitions = [
        ("etcdclusters.yaml", EtcdCluster::crd()),
        ("etcdmembers.yaml", EtcdMember::crd()),
        ("etcdbackups.yaml", EtcdBackup::crd()),
        ("etcdbackupschedules.yaml", EtcdBackupSchedule::crd()),
        ("etcdrestores.yaml", EtcdRestore::crd()),
    ];
    let versions = definitions.iter_mut().flat_map(|(_, definition)| &mut definition.spec.versions);
    for schema in versions.filter_map(|version| version.schema.as_mut()?.open_api_v3_schema.as_mut()) {
        terse(schema);
        bounds::add(schema);
        mark_unobserved(schema);
    }
    definitions
}

/// Lets a resource begin with a status that describes no generation of it. Without any status, tools that wait for resources would take it
/// for ready until the operator has looked at it.
fn mark_unobserved(schema: &mut JSONSchemaProps) {
    if let Some(status) = schema.properties.as_mut().and_then(|properties| properties.get_mut("status")) {
        status.default = Some(JSON(json!({"observedGeneration": -1})));
    }
}

/// Fields whose types belong to Kubernetes itself. The descriptions inside these types are removed: with them, the definition would exceed
/// the size limit of the annotation in which client-side `kubectl apply` stores it.
const FOREIGN: [&str; 9] = [
    "affinity",
    "containers",
    "extraEnv",
    "initContainers",
    "resources",
    "securityContext",
    "tolerations",
    "topologySpreadConstraints",
    "volumes",
];

fn terse(schema: &mut JSONSchemaProps) {
    for (name, property) in schema.properties.iter_mut().flatten() {
        // `bootstrap.volumes` is an object of ours, and the volumes of a pod are a list.
        let is_own = name == "volumes" && property.items.is_none();
        if FOREIGN.contains(&name.as_str()) && !is_own {
            mute_inside(property);
        } else {
            terse(property);
        }
    }
}

/// Removes all descriptions inside `schema`, but keeps the description of `schema` itself.
fn mute_inside(schema: &mut JSONSchemaProps) {
    let properties = schema.properties.iter_mut().flatten().map(|(_, property)| property);
    let items = schema.items.iter_mut().flat_map(|items| match items {
        JSONSchemaPropsOrArray::Schema(item) => std::slice::from_mut(item.as_mut()),
        JSONSchemaPropsOrArray::Schemas(items) => items.as_mut_slice(),
    });
    let values = schema.additional_properties.iter_mut().filter_map(|additional| match additional {
        JSONSchemaPropsOrBool::Schema(value) => Some(value.as_mut()),
        JSONSchemaPropsOrBool::Bool(_) => None,
    });
    for part in properties.chain(items).chain(values) {
        part.description = None;
        mute_inside(part);
    }
}

/// Returns the text of a definition's file in `crds/`.
pub fn yaml(definition: &CustomResourceDefinition) -> Result<String, serde_norway::Error> {
    serde_norway::to_string(definition)
}

#[cfg(test)]
mod crd_test;
#[cfg(test)]
mod earlier_test;
#[cfg(test)]
mod reference_test;
