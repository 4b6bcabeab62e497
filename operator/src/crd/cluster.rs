//! The image of an `EtcdCluster`.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Pattern of an image name without tag or digest.
pub(super) const REPOSITORY: &str = concat!(
    r"^([A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?(:[0-9]{1,5})?/)?",
    r"[a-z0-9]+([._-]+[a-z0-9]+)*(/[a-z0-9]+([._-]+[a-z0-9]+)*)*$"
);

/// A container image.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("!has(self.tag) || !has(self.digest)").message("give either image.tag or image.digest"))]
#[serde(rename_all = "camelCase")]
pub struct Image {
    /// Repository without tag or digest. Defaults to that of the operator's default image. etcd's own images of version
    /// 3.5 or newer work too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = REPOSITORY), length(min = 1, max = 255))]
    pub repository: Option<String>,

    /// Image tag. Defaults to `version` with the prefix `v`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][-A-Za-z0-9_.]*$"), length(min = 1, max = 128))]
    pub tag: Option<String>,

    /// Digest that pins the image, such as `sha256:…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^sha256:[0-9a-f]{64}$"), length(max = 71))]
    pub digest: Option<String>,

    /// Image pull policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_policy: Option<PullPolicy>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullPolicy {
    Always,
    IfNotPresent,
    Never,
}

/// Resources that clusters have stored under earlier releases must stay valid. The samples are in `e2e/samples/`.
#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde::de::DeserializeOwned;
    use serde_json::Value;

    use crate::crd::v1alpha1::*;

    fn samples() -> Vec<Value> {
        let dir = Path::new("../e2e/samples");
        let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path().join("resources.yaml"));
        let manifests = files.filter(|file| file.exists()).map(|file| std::fs::read_to_string(file).unwrap());
        manifests
            .flat_map(|text| {
                text.split("\n---\n").map(|resource| serde_norway::from_str(resource).unwrap()).collect::<Vec<_>>()
            })
            .collect()
    }

    /// Returns the schemas of a kind's fields.
    fn schema(kind: &str) -> Value {
        let definitions = definitions().into_iter().map(|(_, definition)| serde_json::to_value(definition).unwrap());
        let definition =
            definitions.into_iter().find(|definition| definition["spec"]["names"]["kind"] == kind).unwrap();
        definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"].clone()
    }

    /// Collects the fields of `value` that the API server would reject or prune.
    fn collect_violations(schema: &Value, value: &Value, path: &str, found: &mut Vec<String>) {
        let is_free = |name: &str| schema[name] == true;
        if is_free("x-kubernetes-preserve-unknown-fields") || is_free("x-kubernetes-int-or-string") {
            return;
        }
        if schema["enum"].as_array().is_some_and(|words| !words.contains(value)) {
            found.push(format!("{path} can't be {value}"));
        }
        let is_within = |number: f64, least: &str, most: &str| {
            schema[least].as_f64().is_none_or(|least| number >= least)
                && schema[most].as_f64().is_none_or(|most| number <= most)
        };
        let is_in_bounds = match value {
            Value::Number(number) => is_within(number.as_f64().unwrap(), "minimum", "maximum"),
            Value::String(text) => is_within(text.chars().count() as f64, "minLength", "maxLength"),
            Value::Array(items) => is_within(items.len() as f64, "minItems", "maxItems"),
            _ => true,
        };
        if !is_in_bounds {
            found.push(format!("{path} is out of its limits"));
        }
        for item in value.as_array().into_iter().flatten() {
            collect_violations(&schema["items"], item, path, found);
        }
        for (name, field) in value.as_object().into_iter().flatten() {
            let path = format!("{path}.{name}");
            let known = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
            if known.is_null() {
                found.push(format!("{path} is unknown"));
            }
            collect_violations(known, field, &path, found);
        }
    }

    fn read<T: DeserializeOwned>(resource: &Value) -> T {
        serde_json::from_value(resource.clone()).unwrap_or_else(|error| panic!("{error}: {resource}"))
    }

    #[test]
    fn resources_of_earlier_releases_are_valid() {
        let mut kinds = Vec::new();
        for resource in samples() {
            let kind = resource["kind"].as_str().unwrap();
            let (schema, mut found) = (schema(kind), Vec::new());
            for part in ["spec", "status"].into_iter().filter(|part| !resource[part].is_null()) {
                collect_violations(&schema[part], &resource[part], part, &mut found);
            }
            assert_eq!(found, [""; 0], "{}", resource["metadata"]);
            match kind {
                "EtcdCluster" => {
                    let refusal = read::<EtcdCluster>(&resource).validate_cel().err().map(|errors| errors.to_string());
                    assert_eq!(refusal, None, "{}", resource["metadata"]);
                }
                "EtcdMember" => drop(read::<EtcdMember>(&resource)),
                "EtcdBackup" => drop(read::<EtcdBackup>(&resource)),
                "EtcdBackupSchedule" => drop(read::<EtcdBackupSchedule>(&resource)),
                "EtcdRestore" => drop(read::<EtcdRestore>(&resource)),
                "EtcdUser" => drop(read::<EtcdUser>(&resource)),
                _ => panic!("{kind} is no kind of the operator"),
            }
            kinds.push(kind.to_owned());
        }
        kinds.sort_unstable();
        kinds.dedup();
        assert_eq!(kinds.len(), definitions().len(), "{kinds:?}");
    }
}
