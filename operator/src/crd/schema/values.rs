//! Generates `values.schema.json` of the `etcd-cluster` chart, so that Helm rejects misspelled fields that Kubernetes
//! would silently prune.

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use kube::CustomResourceExt;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use crate::crd::complete;
use crate::crd::v1alpha1::{EtcdBackupSchedule, EtcdCluster};

/// JSON Schema keywords copied from the CRD. They all accept null, which unsets a Helm value. The API server validates
/// everything else.
const BOUND_KEYWORDS: [&str; 5] = ["minimum", "maximum", "minLength", "maxLength", "pattern"];

pub fn schema() -> Value {
    let [spec, mut schedule] = [EtcdCluster::crd(), EtcdBackupSchedule::crd()]
        .map(complete)
        .map(|crd| json!(crd)["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"].take());
    // The chart sets it.
    schedule["properties"].as_object_mut().map(|fields| fields.remove("clusterName"));
    json!({
        "$schema": "https://json-schema.org/draft-07/schema#",
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "global": {"type": "object"},
            "name": {"type": "string", "pattern": "^([a-z]([-a-z0-9]*[a-z0-9])?)?$", "maxLength": 40},
            "spec": strict(&spec),
            "backupSchedule": strict(&schedule),
            "networkPolicy": {
                "type": "object",
                "additionalProperties": false,
                "properties": {
                    "enabled": {"type": "boolean"},
                    "clientLabels": {"type": ["object", "null"], "additionalProperties": {"type": "string"}},
                    "clients": {"type": "array", "items": client()},
                    "peers": {"type": "array", "items": client()},
                    "operatorNamespace": {"type": "string", "minLength": 1},
                },
            },
        },
    })
}

/// Returns the schema of a NetworkPolicy peer. A selector with a misspelled field would be pruned to an empty one,
/// which matches all pods.
fn client() -> Value {
    let settings = SchemaSettings::openapi3().with(|settings| settings.inline_subschemas = true);
    strict(settings.into_generator().root_schema_for::<NetworkPolicyPeer>().as_value())
}

/// Converts a CRD schema into one that rejects unknown fields.
fn strict(schema: &Value) -> Value {
    let limits = BOUND_KEYWORDS.iter().filter_map(|limit| Some(((*limit).to_owned(), schema.get(limit)?.clone())));
    let mut strict: Map<String, Value> = limits.collect();
    if let Some(values) = schema["enum"].as_array() {
        let values = values.iter().filter(|value| !value.is_null()).cloned();
        strict.insert("enum".to_owned(), values.chain([Value::Null]).collect());
    }
    for inside in ["items", "additionalProperties"] {
        strict.extend(schema.get(inside).map(|schema| (inside.to_owned(), crate::crd::values::strict(schema))));
    }
    if let Some(fields) = schema["properties"].as_object() {
        let fields: Map<String, Value> =
            fields.iter().map(|(name, field)| (name.clone(), crate::crd::values::strict(field))).collect();
        strict.insert("properties".to_owned(), fields.into());
        strict.insert("additionalProperties".to_owned(), false.into());
    }
    strict.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_values_schema_is_up_to_date() {
        let file = std::fs::read_to_string("../charts/etcd-cluster/values.schema.json").unwrap();
        let found: Value = serde_json::from_str(&file).unwrap();
        assert!(found == schema(), "the schema of etcd-cluster is out of date; run `make fix`");
    }

    #[test]
    fn strict_schema_rejects_unknown_fields_and_allows_null() {
        let resource = json!({"type": "object", "properties": {
            "labels": {"type": "object", "additionalProperties": {"type": "string"}},
            "list": {"type": "array", "items": {"type": "object", "required": ["mode"], "properties": {
                "mode": {"type": "string", "enum": ["A", "B"], "description": "x", "default": "A"},
                "maybe": {"type": "string", "enum": ["A", null], "nullable": true},
            }}},
        }});
        let wanted = json!({"additionalProperties": false, "properties": {
            "labels": {"additionalProperties": {}},
            "list": {"items": {"additionalProperties": false, "properties": {
                "mode": {"enum": ["A", "B", null]},
                "maybe": {"enum": ["A", null]},
            }}},
        }});
        assert_eq!(strict(&resource), wanted);
    }
}
