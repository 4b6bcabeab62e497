//! One complete type for each resource. The CRDs are generated from them.
//!
//! Later releases add fields, so the specs and statuses are `#[non_exhaustive]`. To build a spec, deserialize its
//! required fields, which fills in the defaults, and assign the others.

mod backup;
mod bootstrap;
mod cluster;
mod join;
mod lenient;
mod member;
mod pod;
mod restore;
mod schedule;
mod user;

pub use backup::{EtcdBackup, EtcdBackupSpec, EtcdBackupStatus};
pub use bootstrap::{AutoBootstrap, Bootstrap, Origin, Selection};
pub use cluster::{EtcdCluster, EtcdClusterSpec, EtcdClusterStatus};
pub use join::{Join, JoinPhase, JoinStatus};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt;
pub use lenient::Lenient;
pub use member::{EtcdMember, EtcdMemberSpec};
pub use pod::{InheritedMetadata, PodTemplate};
pub use restore::{EtcdRestore, EtcdRestoreSpec, EtcdRestoreStatus};
pub use schedule::{EtcdBackupSchedule, EtcdBackupScheduleSpec, EtcdBackupScheduleStatus};
pub use user::{
    AllowedNamespace, Authentication, EtcdUser, EtcdUserSpec, EtcdUserStatus, UserLimits, UserPrefix, UserQuota,
};

/// Returns all CRDs, each with the name of its file in `crds/`.
pub fn definitions() -> Vec<(&'static str, CustomResourceDefinition)> {
    [
        ("etcdclusters.yaml", EtcdCluster::crd()),
        ("etcdmembers.yaml", EtcdMember::crd()),
        ("etcdbackups.yaml", EtcdBackup::crd()),
        ("etcdbackupschedules.yaml", EtcdBackupSchedule::crd()),
        ("etcdrestores.yaml", EtcdRestore::crd()),
        ("etcdusers.yaml", EtcdUser::crd()),
    ]
    .map(|(file, crd)| (file, super::complete(crd)))
    .into()
}

#[cfg(test)]
mod tests {
    use kube::core::cel::Validator;
    use serde_json::{Value, json};

    use super::*;

    fn spec_schema<K: CustomResourceExt>() -> Value {
        json!(K::crd().spec.versions[0].schema)["openAPIV3Schema"]["properties"]["spec"].take()
    }

    /// Returns the messages of the violated CEL rules.
    fn violations(schema: &Value, value: &Value, old: Option<&Value>) -> String {
        Validator::new().validate(schema, value, old).err().map(|errors| errors.to_string()).unwrap_or_default()
    }

    #[test]
    fn restore_has_exactly_one_form_for_life() {
        let schema = spec_schema::<EtcdRestore>();
        assert_eq!(schema["required"], json!(["clusterName"]));
        let check = |spec: &Value, old: Option<&Value>| {
            let with_defaults = |spec: &Value| {
                let mut spec = spec.clone();
                spec["clusterName"] = json!("a");
                json!(serde_json::from_value::<EtcdRestoreSpec>(spec).unwrap())
            };
            violations(&schema, &with_defaults(spec), old.map(with_defaults).as_ref())
        };
        let origin = json!({"backupName": "b"});
        let latest = json!({"backupName": "b", "select": {"latest": true}});
        let (full, undo) = (json!({"origin": origin}), json!({"undo": {"prefix": "a", "origin": origin}}));
        assert_eq!(check(&json!({"origin": origin, "confirm": "c1"}), Some(&full)), "");
        assert_eq!(check(&json!({"undo": undo["undo"], "confirmUndo": "c1"}), Some(&undo)), "");
        for (spec, old, expected) in [
            (json!({}), None, "give either origin"),
            (json!({"origin": origin, "undo": undo["undo"]}), None, "give either origin"),
            (json!({"undo": undo["undo"], "confirm": "c1"}), None, "confirm belongs to origin"),
            (json!({"origin": origin, "confirmUndo": "c1"}), None, "confirm belongs to origin"),
            (json!({"undo": {"prefix": "a", "origin": origin, "until": {"revision": 5}}}), None, "undo.until needs"),
            (json!({"undo": {"prefix": "a", "origin": latest}}), None, "the latest state contains the mistake"),
            (json!({"undo": {"prefix": "b", "origin": origin}}), Some(&undo), "undo can't be changed"),
            (json!({"origin": {"backupName": "c"}}), Some(&full), "origin can't be changed"),
            (full.clone(), Some(&undo), "can't be changed"),
            (undo.clone(), Some(&full), "can't be changed"),
        ] {
            let found = check(&spec, old);
            assert!(found.contains(expected), "{spec}: {found}");
        }
    }

    #[test]
    fn policy_rejects_empty_rules_and_limits_for_root() {
        let schema = spec_schema::<EtcdCluster>();
        let check = |policy: Value| violations(&schema["properties"]["policy"], &policy, None);
        assert_eq!(check(json!({"quotas": [{"prefix": "a", "maxKeys": 0}]})), "");
        assert!(check(json!({"quotas": [{"prefix": "a"}]})).contains("give maxKeys"));
        assert!(check(json!({"userLimits": [{"user": "u"}]})).contains("give readsPerSecond"));
        assert!(check(json!({"userLimits": [{"user": "root", "readsPerSecond": 1}]})).contains("a user of its own"));
    }

    #[test]
    fn undecodable_policy_is_kept_but_not_applied() {
        let (good, bad) = (json!({}), json!({"quotas": 5}));
        for (declared, managed, is_applied) in [
            (&good, &Value::Null, true),
            (&Value::Null, &good, true),
            (&Value::Null, &Value::Null, false),
            (&bad, &good, false),
            (&good, &bad, false),
        ] {
            let object = json!({"metadata": {}, "spec": {"policy": declared}, "status": {"policy": managed}});
            let cluster: EtcdCluster = serde_json::from_str(&object.to_string()).unwrap();
            assert_eq!(cluster.policy().is_some(), is_applied, "{object}");
            assert_eq!(&json!(cluster)["spec"]["policy"], declared);
        }
    }
}
