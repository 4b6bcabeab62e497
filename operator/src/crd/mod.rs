//! The custom resources of `quorate.io/v1alpha1`.
//!
//! - [`v1alpha1`]: the six resources. Start there.
//! - The types of their fields: a cluster's [`spec`], [`policy`] and [`status`], the [`store`] and [`rehearsal`] of
//!   backups, and the [`undo`] of a restore.
//! - The names of each [`condition`] and [`label`].
//! - [`schema`]: completes the CRDs' schemas, and generates documents from them.

#![allow(clippy::duplicated_attributes, reason = "columns of a kind may have one type")]

pub use spec::auth;
pub mod backup;
pub mod schema;
pub mod spec;
pub use spec::bootstrap;
pub mod cluster;
pub mod condition;
pub mod label;
pub use spec::maintenance;
pub mod member;
pub mod policy;
pub use schema::reference;
pub use spec::pod;
pub mod rehearsal;
pub use spec::repair;
pub mod restore;
pub mod schedule;
pub use spec::{services, settings};
pub mod status;
pub use spec::storage;
pub mod store;
pub mod undo;
pub mod v1alpha1;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
pub use schema::values;
use serde_json::json;
pub use spec::tls;

pub const GROUP: &str = "quorate.io";

fn complete(mut crd: CustomResourceDefinition) -> CustomResourceDefinition {
    for schema in
        crd.spec.versions.iter_mut().filter_map(|version| version.schema.as_mut()?.open_api_v3_schema.as_mut())
    {
        strip_builtin_descriptions(schema);
        schema::bounds::add(schema);
        mark_unobserved(schema);
    }
    crd
}

/// Defaults `status.observedGeneration` to -1. Without a status, kstatus-based tools would consider a resource ready
/// before its first reconcile.
fn mark_unobserved(schema: &mut JSONSchemaProps) {
    if let Some(status) = schema.properties.as_mut().and_then(|properties| properties.get_mut("status")) {
        status.default = Some(JSON(json!({"observedGeneration": -1})));
    }
}

/// Fields with built-in Kubernetes types. Their nested descriptions are stripped, or the CRD would exceed the size
/// limit of `kubectl apply`'s last-applied-configuration annotation.
const BUILTIN_TYPE_FIELDS: [&str; 10] = [
    "affinity",
    "containers",
    "extraEnv",
    "initContainers",
    "resources",
    "securityContext",
    "tolerations",
    "topologySpreadConstraints",
    "volumeMounts",
    "volumes",
];

fn strip_builtin_descriptions(schema: &mut JSONSchemaProps) {
    for (name, property) in schema.properties.iter_mut().flatten() {
        // `bootstrap.volumes` is our own object type, whereas a pod's `volumes` is a list.
        let is_own = name == "volumes" && property.items.is_none();
        if BUILTIN_TYPE_FIELDS.contains(&name.as_str()) && !is_own {
            strip_nested_descriptions(property);
        } else {
            strip_builtin_descriptions(property);
        }
    }
}

/// Removes all descriptions inside `schema`, but keeps the description of `schema` itself.
fn strip_nested_descriptions(schema: &mut JSONSchemaProps) {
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
        strip_nested_descriptions(part);
    }
}

/// Renders a CRD as its file in `crds/`.
pub fn yaml(crd: &CustomResourceDefinition) -> Result<String, serde_norway::Error> {
    serde_norway::to_string(crd)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::{Value, json};

    use super::v1alpha1::{EtcdCluster, EtcdClusterSpec};
    use super::*;

    /// Returns the CEL validation error for this spec. `old` is the spec before an update.
    fn cel_error(spec: Value, old: Option<Value>) -> Option<String> {
        let cluster = |spec: Value| -> EtcdCluster {
            let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster", "metadata": {"name": "a"}, "spec": spec});
            serde_json::from_value(object).unwrap()
        };
        let result = match old {
            Some(old) => cluster(spec).validate_cel_update(&cluster(old)),
            None => cluster(spec).validate_cel(),
        };
        result.err().map(|errors| errors.to_string())
    }

    #[test]
    fn generated_crds_are_up_to_date() {
        let dir = Path::new("../crds");
        for (file, crd) in v1alpha1::definitions() {
            let wanted = yaml(&crd).unwrap();
            let found = std::fs::read_to_string(dir.join(file)).unwrap_or_default();
            assert!(found == wanted, "crds/{file} is out of date; run `make fix`");
        }
    }

    #[test]
    fn empty_spec_defaults_to_three_members_with_auto_tls() {
        assert_eq!(cel_error(json!({}), None), None);
        let spec: EtcdClusterSpec = serde_json::from_value(json!({})).unwrap();
        assert_eq!(spec.replicas, 3);
        assert_eq!(spec.storage.size.0, "8Gi");
        assert_eq!(spec.tls.client.mode, tls::Mode::Auto);
    }

    /// An omitted section uses `Default` and an empty one uses serde's field defaults. The two must not drift apart.
    #[test]
    fn omitted_and_empty_sections_have_same_defaults() {
        let spec: EtcdClusterSpec = serde_json::from_value(json!({})).unwrap();
        let parts = [
            "image",
            "storage",
            "resources",
            "etcd",
            "tls",
            "auth",
            "podTemplate",
            "services",
            "disruption",
            "monitoring",
            "repair",
            "maintenance",
        ];
        let empty = parts.iter().map(|part| ((*part).to_owned(), json!({}))).collect::<serde_json::Map<_, _>>();
        assert_eq!(serde_json::from_value::<EtcdClusterSpec>(Value::Object(empty)).unwrap(), spec);
        assert_eq!(serde_json::from_value::<storage::Reclaim>(json!({})).unwrap(), storage::Reclaim::default());
    }

    #[test]
    fn conflicting_fields_are_rejected_by_name() {
        for (spec, expected) in [
            (json!({"replicas": 0, "storage": {"medium": "Memory"}}), "replicas can't be 0"),
            (
                json!({"image": {"tag": "v3.7.3", "digest": format!("sha256:{}", "0".repeat(64))}}),
                "image.tag or image.digest",
            ),
            (json!({"etcd": {"quotaBackendBytes": 8589934592i64}}), "etcd.quotaBackendBytes must be less"),
            (json!({"etcd": {"heartbeatIntervalMs": 300}}), "needs etcd.electionTimeoutMs"),
            (json!({"etcd": {"heartbeatIntervalMs": 100, "electionTimeoutMs": 400}}), "at least 5 times"),
            (json!({"etcd": {"extraArgs": ["--data-dir=/x"]}}), "etcd.extraArgs: the operator sets"),
            (json!({"etcd": {"extraArgs": ["--initial-cluster-state=new"]}}), "etcd.extraArgs: the operator sets"),
            (json!({"etcd": {"extraArgs": ["--unsafe-no-fsync"]}}), "persisting its data"),
            (json!({"etcd": {"extraArgs": ["--version"]}}), "keep a member from serving"),
            (json!({"etcd": {"extraEnv": [{"name": "ETCD_NAME", "value": "x"}]}}), "etcd.extraEnv: a variable"),
            (json!({"etcd": {"autoCompaction": {"mode": "Revision", "retention": "5m"}}}), "a number of revisions"),
            (json!({"version": "3.7.3", "image": {"tag": "v3.6.4"}}), "image.tag names another release"),
            (json!({"version": "3.7.3", "image": {"tag": "3.7.30-amd64"}}), "image.tag names another release"),
            (json!({"storage": {"size": "0"}}), "storage.size must be from 64Mi"),
            (json!({"storage": {"size": "1"}}), "storage.size must be from 64Mi"),
            (json!({"storage": {"size": "9".repeat(32)}}), "to 64Ti"),
            (json!({"storage": {"size": "8Gi", "maxSize": "7Gi"}}), "storage.maxSize must be from storage.size"),
            (json!({"tls": {"client": {"mode": "Disabled", "allowPlaintext": true}}}), "tls.client.allowPlaintext"),
            (json!({"cutOver": true}), "cutOver needs bootstrap.migrate"),
            (
                json!({"bootstrap": {"volumes": {}, "restore": {"backupName": "b"}}}),
                "give one of spanning, restore, migrate, volumes, auto and join",
            ),
            (
                json!({"bootstrap": {"volumes": {}}, "storage": {"medium": "Memory"}}),
                "bootstrap.volumes needs storage.medium Disk",
            ),
            (
                json!({"bootstrap": {"migrate": {"endpoints": ["https://a:1"]}}, "etcd": {"autoCompaction": {"retention": "1h"}}}),
                "etcd.autoCompaction has to wait",
            ),
        ] {
            let error = cel_error(spec.clone(), None).unwrap_or_else(|| panic!("{spec} was accepted"));
            assert!(error.contains(expected), "{spec}: {error}");
        }
        for tag in ["v3.7.3", "3.7.3", "v3.7.3-amd64", "latest"] {
            assert_eq!(cel_error(json!({"version": "3.7.3", "image": {"tag": tag}}), None), None, "{tag}");
        }
        let fine = json!({"etcd": {"extraArgs": ["--max-learners=2"], "extraEnv": [{"name": "TZ", "value": "UTC"}],
        "quotaBackendBytes": 4294967296i64, "heartbeatIntervalMs": 300, "electionTimeoutMs": 1500}, "storage": {"maxSize": "8Gi"}});
        assert_eq!(cel_error(fine, None), None);
        assert_eq!(cel_error(json!({"bootstrap": {"volumes": {"claims": ["data-a-1"]}}}), None), None);
    }

    #[test]
    fn storage_changes_that_would_lose_data_are_rejected() {
        for (spec, old, expected) in [
            (json!({"storage": {"size": "4Gi"}}), json!({}), "storage.size may shrink below status.volumeSize only"),
            (json!({"storage": {"medium": "Memory"}}), json!({}), "storage.medium can't be changed"),
        ] {
            let error = cel_error(spec.clone(), Some(old)).unwrap_or_else(|| panic!("{spec} was accepted"));
            assert!(error.contains(expected), "{spec}: {error}");
        }
        assert_eq!(cel_error(json!({"storage": {"size": "16Gi"}, "replicas": 5}), Some(json!({}))), None);
    }

    #[test]
    fn new_consent_does_not_inherit_the_survivor_of_an_earlier_one() {
        let recovery =
            |consent: &str, survivor: Option<&str>| json!({"recovery": {"consent": consent, "survivor": survivor}});
        let earlier = || Some(recovery("c1-1", Some("a-1")));
        assert!(cel_error(recovery("c1-2", Some("a-1")), earlier()).unwrap().contains("survivor is left over"));
        for (consent, survivor) in [("c1-1", Some("a-1")), ("c1-2", Some("a-2")), ("c1-2", None)] {
            assert_eq!(cel_error(recovery(consent, survivor), earlier()), None);
        }
        assert_eq!(cel_error(recovery("c1-2", Some("a-1")), Some(recovery("c1-2", None))), None);
    }

    /// Returns whether an update of a cluster with this status is valid.
    fn is_allowed(old: &Value, new: &Value, status: &Value) -> bool {
        let [old, new] = [old, new].map(|spec| {
            serde_json::from_value::<EtcdCluster>(json!({"metadata": {"name": "a"}, "spec": spec, "status": status}))
        });
        new.unwrap().validate_cel_update(&old.unwrap()).is_ok()
    }

    #[test]
    fn volumes_shrink_only_if_the_database_fits() {
        let (old, new) = (json!({}), json!({"storage": {"size": "1Gi", "storageClassName": "other"}}));
        for (status, expected) in [
            (json!({"databaseSize": "<16Mi"}), true),
            (json!({"databaseSize": "256Mi"}), true),
            (json!({"databaseSize": "272Mi"}), false),
            (json!({"databaseSize": "16Mi", "maintenance": {"quotaBackendBytes": 1 << 30}}), false),
            (json!({}), false),
        ] {
            assert_eq!(is_allowed(&old, &new, &status), expected, "{status}");
        }
    }

    #[test]
    fn bootstrap_can_be_removed_or_become_auto_once_it_is_done() {
        let auto = |bucket: &str| json!({"bootstrap": {"auto": {"store": {"s3": {"bucket": bucket}}}}});
        let (none, restore) = (json!({}), json!({"bootstrap": {"restore": {"backupName": "b"}}}));
        let migrate = json!({"bootstrap": {"migrate": {"endpoints": ["https://a:1"]}}, "cutOver": true});
        let (formed, migrated) =
            (json!({"clusterId": "c1"}), json!({"clusterId": "c1", "migration": {"phase": "Done"}}));
        for (old, new, status, expected) in [
            (&restore, &none, &formed, true),
            (&restore, &none, &none, false),
            (&none, &auto("a"), &formed, true),
            (&none, &auto("a"), &none, true),
            (&restore, &auto("a"), &none, false),
            (&none, &restore, &formed, false),
            (&auto("a"), &auto("b"), &none, true),
            (&auto("a"), &none, &none, false),
            (&migrate, &none, &formed, false),
            (&migrate, &none, &migrated, true),
        ] {
            assert_eq!(is_allowed(old, new, status), expected, "{old} {new} {status}");
        }
    }

    #[test]
    fn failed_storage_expansion_can_be_reverted() {
        let cluster = |size: &str| -> EtcdCluster {
            let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster", "metadata": {"name": "a"},
            "spec": {"storage": {"size": size}}, "status": {"volumeSize": "8Gi"}});
            serde_json::from_value(object).unwrap()
        };
        let refused = cluster("16Gi");
        assert!(cluster("8Gi").validate_cel_update(&refused).is_ok());
        let error = cluster("7Gi").validate_cel_update(&refused).unwrap_err().to_string();
        assert!(error.contains("may shrink below status.volumeSize only"), "{error}");
    }

    /// Kubernetes tools read YAML 1.1, in which some unquoted words are booleans or null.
    #[test]
    fn no_enum_value_is_yaml_1_1_boolean_or_null() {
        fn values(schema: &Value, found: &mut Vec<String>) {
            match schema {
                Value::Object(fields) => {
                    let variants = fields.get("enum").and_then(Value::as_array).into_iter().flatten();
                    found.extend(variants.filter_map(Value::as_str).map(str::to_lowercase));
                    fields.values().for_each(|field| values(field, found));
                }
                Value::Array(items) => items.iter().for_each(|item| values(item, found)),
                _ => {}
            }
        }
        let mut found = Vec::new();
        for (_, crd) in v1alpha1::definitions() {
            values(&serde_json::to_value(crd).unwrap(), &mut found);
        }
        assert!(found.contains(&"disabled".to_owned()), "{found:?}");
        for word in ["y", "n", "yes", "no", "on", "off", "true", "false", "null"] {
            assert!(!found.contains(&word.to_owned()), "{word}");
        }
    }

    #[test]
    fn spanning_cluster_requires_exactly_one_bootstrap_method() {
        let bootstrap = |more: Value| {
            let mut bootstrap = json!({
                "peerUrl": "https://$(MEMBER).east.test:2380", "clientUrl": "https://$(MEMBER).east.test:2379", "members": ["a"],
            });
            bootstrap.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            json!({"bootstrap": {"spanning": bootstrap}})
        };
        let list = json!({"static": {"initialCluster": "a=https://a.east.test:2380", "token": "t"}});
        assert_eq!(cel_error(bootstrap(list.clone()), None), None);
        assert!(cel_error(bootstrap(json!({})), None).unwrap().contains("give one of static, discovery and dns"));
        let both = json!({"static": list["static"], "discovery": {"url": "u"}});
        assert!(cel_error(bootstrap(both), None).unwrap().contains("give one of static, discovery and dns"));
        let nobody = json!({"static": list["static"], "members": []});
        assert!(cel_error(bootstrap(nobody), None).unwrap().contains("bootstrap.spanning.members"));
        let twice = json!({"static": list["static"], "members": ["a", "a"]});
        assert!(cel_error(bootstrap(twice), None).unwrap().contains("each name once"));
        let half = json!({"discovery": {"token": "t"}});
        assert!(cel_error(bootstrap(half), None).unwrap().contains("url, or token and endpoints"));
        let other = json!({"static": {"initialCluster": "b=https://b.east.test:2380", "token": "t"}});
        let changed = cel_error(bootstrap(other), Some(bootstrap(list.clone()))).unwrap();
        assert!(changed.contains("bootstrap can't be changed"), "{changed}");
        assert!(cel_error(json!({}), Some(bootstrap(list))).unwrap().contains("bootstrap can't be changed"));
    }

    #[test]
    fn auth_with_root_secret_is_accepted_with_and_without_tls() {
        for client in [json!({}), json!({"mode": "Disabled"}), json!({"allowPlaintext": true})] {
            let spec = json!({"auth": {"enabled": true, "rootSecret": "root"}, "tls": {"client": client}});
            assert_eq!(cel_error(spec, None), None, "{client}");
        }
    }

    #[test]
    fn invalid_auth_settings_are_rejected() {
        let role = |permission: Value| json!({"auth": {"roles": [{"name": "r", "permissions": [permission]}]}});
        for (spec, expected) in [
            (
                json!({"auth": {"enabled": true}, "tls": {"client": {"mode": "Disabled"}}}),
                "auth.enabled needs tls.client",
            ),
            (
                json!({"auth": {"enabled": true}, "tls": {"client": {"allowPlaintext": true}}}),
                "auth.enabled needs tls.client",
            ),
            (json!({"auth": {"users": [{"name": "root"}]}}), "auth.users: root is always there"),
            (json!({"auth": {"roles": [{"name": "root"}]}}), "auth.roles: root may do everything"),
            (json!({"auth": {"users": [{"name": "u", "roles": ["r"]}]}}), "must be declared in auth.roles"),
            (role(json!({"access": "Read"})), "give either key or prefix"),
            (role(json!({"access": "Read", "key": "a", "prefix": "b"})), "give either key or prefix"),
            (role(json!({"access": "Read", "prefix": "a", "rangeEnd": "b"})), "rangeEnd needs key"),
            (role(json!({"access": "Read", "key": "b", "rangeEnd": "a"})), "rangeEnd must come after key"),
        ] {
            let error = cel_error(spec.clone(), None).unwrap_or_else(|| panic!("{spec} was accepted"));
            assert!(error.contains(expected), "{spec}: {error}");
        }
        let fine = json!({"auth": {"enabled": true, "roles": [{"name": "r", "permissions": [{"access": "ReadWrite", "prefix": ""}]}],
        "users": [{"name": "u", "roles": ["r", "root"]}, {"name": "v", "passwordSecret": {"name": "s"}}]}});
        assert_eq!(cel_error(fine, None), None);
    }
}
