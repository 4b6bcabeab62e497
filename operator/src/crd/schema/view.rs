//! Merges the schemas of two views of one kind.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{CustomResourceDefinition, JSONSchemaProps};
use kube::CustomResourceExt;

/// Returns the CRD of `K`, with the fields and rules that `View` adds to its spec and status.
pub(crate) fn merged<K: CustomResourceExt, View: CustomResourceExt>() -> CustomResourceDefinition {
    let (mut crd, mut view) = (K::crd(), View::crd());
    for name in ["spec", "status"] {
        if let (Some(schema), Some(more)) = (part(&mut crd, name), part(&mut view, name)) {
            merge(schema, std::mem::take(more));
        }
    }
    crd
}

fn part<'a>(crd: &'a mut CustomResourceDefinition, name: &str) -> Option<&'a mut JSONSchemaProps> {
    crd.spec.versions.first_mut()?.schema.as_mut()?.open_api_v3_schema.as_mut()?.properties.as_mut()?.get_mut(name)
}

/// A field that both have keeps its schema, but becomes optional if it is optional in `view`.
fn merge(schema: &mut JSONSchemaProps, view: JSONSchemaProps) {
    let (fields, required) = (view.properties.unwrap_or_default(), view.required.unwrap_or_default());
    if let Some(names) = &mut schema.required {
        names.retain(|name| required.contains(name) || !fields.contains_key(name));
    }
    for (name, field) in fields {
        schema.properties.get_or_insert_default().entry(name).or_insert(field);
    }
    if let Some(rules) = view.x_kubernetes_validations {
        schema.x_kubernetes_validations.get_or_insert_default().extend(rules);
    }
}

#[cfg(test)]
mod tests {
    use kube::core::cel::Validator;
    use serde_json::{Value, json};

    use super::*;
    use crate::crd::policy::ClusterPolicy;
    use crate::crd::undo::{AnyRestore, AnyRestoreSpec};
    use crate::crd::{EtcdCluster, EtcdRestore};

    /// Returns the messages of the violated CEL rules.
    fn violations(schema: &Value, value: &Value, old: Option<&Value>) -> String {
        Validator::new().validate(schema, value, old).err().map(|errors| errors.to_string()).unwrap_or_default()
    }

    #[test]
    fn restore_has_exactly_one_form_for_life() {
        let schema = json!(part(&mut merged::<EtcdRestore, AnyRestore>(), "spec"));
        assert_eq!(schema["required"], json!(["clusterName"]));
        let check = |spec: &Value, old: Option<&Value>| {
            let with_defaults = |spec: &Value| {
                let mut spec = spec.clone();
                spec["clusterName"] = json!("a");
                json!(serde_json::from_value::<AnyRestoreSpec>(spec).unwrap())
            };
            violations(&schema, &with_defaults(spec), old.map(with_defaults).as_ref())
        };
        let origin = json!({"backupName": "b"});
        let (full, undo) = (json!({"origin": origin}), json!({"undo": {"prefix": "a", "origin": origin}}));
        assert_eq!(check(&json!({"origin": origin, "confirm": "c1"}), Some(&full)), "");
        assert_eq!(check(&json!({"undo": undo["undo"], "confirmUndo": "c1"}), Some(&undo)), "");
        for (spec, old, expected) in [
            (json!({}), None, "give either origin"),
            (json!({"origin": origin, "undo": undo["undo"]}), None, "give either origin"),
            (json!({"undo": undo["undo"], "confirm": "c1"}), None, "confirm belongs to origin"),
            (json!({"origin": origin, "confirmUndo": "c1"}), None, "confirm belongs to origin"),
            (json!({"undo": {"prefix": "a", "origin": origin, "until": {"revision": 5}}}), None, "undo.until needs"),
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
        let schema = json!(part(&mut merged::<EtcdCluster, ClusterPolicy>(), "spec"));
        let check = |policy: Value| violations(&schema["properties"]["policy"], &policy, None);
        assert_eq!(check(json!({"quotas": [{"prefix": "a", "maxKeys": 0}]})), "");
        assert!(check(json!({"quotas": [{"prefix": "a"}]})).contains("give maxKeys"));
        assert!(check(json!({"userLimits": [{"user": "u"}]})).contains("give readsPerSecond"));
        assert!(check(json!({"userLimits": [{"user": "root", "readsPerSecond": 1}]})).contains("a user of its own"));
    }
}
