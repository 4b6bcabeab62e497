//! Decodes each object of a list or watch separately. The API server accepts values that the operator's types can't
//! represent, and one such object would otherwise fail the whole list.

use std::borrow::Cow;
use std::fmt::Debug;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, ListParams};
use kube::{Client, Resource};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

use super::cache::Watched;

/// Maximum number of JSON values per object. A decoded value can take hundreds of bytes, so a megabyte of short values
/// would exhaust the operator's memory. The largest `spec.auth` has about 20,000.
const MAX_JSON_VALUES: usize = 30_000;
/// Truncates serde's error message, which can quote a value of any length.
const MAX_ERROR_CHARS: usize = 200;

/// An object of the kind `K`, or the reason why it can't be decoded.
#[derive(Clone, Debug)]
pub struct Decoded<K>(pub Result<K, Box<Undecodable>>);

#[derive(Clone, Debug)]
pub struct Undecodable {
    pub metadata: ObjectMeta,
    /// The object's status, or null.
    pub status: Value,
    /// Path of the field, such as `spec.bootstrap.restore.select.time`.
    pub field: String,
    pub why: String,
}

impl Undecodable {
    /// Returns the message for the status and the event.
    pub fn message(&self) -> String {
        format!(
            "correct {}: the operator can't decode it, and ignores this resource until then ({})",
            self.field, self.why
        )
    }
}

impl<'de, K: DeserializeOwned> Deserialize<'de> for Decoded<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = Box::<RawValue>::deserialize(deserializer)?;
        let (field, why) = if count_values(raw.get()) > MAX_JSON_VALUES {
            ("spec".to_owned(), format!("the resource has more than {MAX_JSON_VALUES} values; shorten its lists"))
        } else {
            match serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(raw.get())) {
                Ok(decoded) => return Ok(Self(Ok(decoded))),
                Err(error) => (error.path().to_string(), cause(error.inner())),
            }
        };
        let Envelope { metadata, status } = serde_json::from_str(raw.get()).map_err(D::Error::custom)?;
        let Identity { name, namespace, uid, resource_version, generation } = metadata;
        let metadata = ObjectMeta { name, namespace, uid, resource_version, generation, ..ObjectMeta::default() };
        Ok(Self(Err(Box::new(Undecodable { metadata, status, field, why }))))
    }
}

/// The parts of an object that can always be decoded.
#[derive(Deserialize)]
struct Envelope {
    metadata: Identity,
    #[serde(default)]
    status: Value,
}

/// The metadata that identifies an object that failed to decode. It omits timestamps, because an invalid timestamp in
/// `managedFields` may be the cause of the failure.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    generation: Option<i64>,
}

/// Returns serde's error without line and column, which change with each status update.
fn cause(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.as_str(), |(cause, _)| cause).chars().take(MAX_ERROR_CHARS).collect()
}

/// Estimates the number of values in a JSON document, without allocating them.
fn count_values(json: &str) -> usize {
    let (mut count, mut is_quoted, mut bytes) = (0, false, json.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_quoted = !is_quoted,
            b'{' | b',' if !is_quoted => count += 1,
            _ => {}
        }
    }
    count
}

impl<K: Resource> Resource for Decoded<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn kind(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::kind(dynamic)
    }

    fn group(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::group(dynamic)
    }

    fn version(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::version(dynamic)
    }

    fn plural(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::plural(dynamic)
    }

    fn meta(&self) -> &ObjectMeta {
        match &self.0 {
            Ok(object) => object.meta(),
            Err(undecodable) => &undecodable.metadata,
        }
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        match &mut self.0 {
            Ok(object) => object.meta_mut(),
            Err(undecodable) => &mut undecodable.metadata,
        }
    }
}

/// Lists the objects of a namespace, skipping undecodable objects.
pub async fn list<K: Watched>(client: &Client, namespace: &str, params: &ListParams) -> kube::Result<Vec<K>> {
    let api: Api<Decoded<K>> = Api::namespaced(client.clone(), namespace);
    Ok(api.list(params).await?.items.into_iter().filter_map(|item| item.0.ok()).collect())
}

#[cfg(test)]
mod tests {
    use kube::core::{ObjectList, WatchEvent};
    use serde_json::json;

    use super::*;
    use crate::crd::v1alpha1::EtcdCluster;

    #[test]
    fn undecodable_object_reports_field_and_does_not_fail_list() {
        let cluster = |name: &str, spec: Value| json!({"metadata": {"name": name}, "spec": spec});
        let late = json!({"bootstrap": {"restore": {"backupName": "b", "select": {"time": "9999-12-31T23:59:59Z"}}}});
        let port =
            json!({"podTemplate": {"containers": [{"name": "s", "ports": [{"containerPort": 99_999_999_999_i64}]}]}});
        let mut managed = cluster("d", json!({}));
        managed["metadata"]["managedFields"] = json!([{"time": "9999-12-31T23:59:59Z"}]);
        let list = json!({"metadata": {}, "items": [cluster("a", late), cluster("b", json!({})), cluster("c", port), managed]});
        let list: ObjectList<Decoded<EtcdCluster>> = serde_json::from_value(list).unwrap();
        let fields: Vec<_> = list.items.iter().map(|item| Some(item.0.as_ref().err()?.field.as_str())).collect();
        let port = "spec.podTemplate.containers[0].ports[0].containerPort";
        let managed = "metadata.managedFields[0].time";
        assert_eq!(fields, [Some("spec.bootstrap.restore.select.time"), None, Some(port), Some(managed)]);
        assert_eq!(list.items[0].meta().name.as_deref(), Some("a"));
    }

    #[test]
    fn decoding_rejects_too_many_json_values_but_accepts_long_strings() {
        let watched = |env: Value| {
            let object = json!({"metadata": {"name": "a"}, "spec": {"podTemplate": {"containers": [{"name": "s", "env": env}]}}});
            let event = serde_json::from_str(&format!(r#"{{"type": "ADDED", "object": {object}}}"#)).unwrap();
            let WatchEvent::<Decoded<EtcdCluster>>::Added(decoded) = event else { unreachable!() };
            decoded.0.map(drop).map_err(|object| object.why)
        };
        assert!(watched(json!(vec![json!({"name": "a"}); MAX_JSON_VALUES])).unwrap_err().contains("shorten its lists"));
        assert_eq!(watched(json!([{"name": "a", "value": "\",{".repeat(MAX_JSON_VALUES)}])), Ok(()));
    }
}
