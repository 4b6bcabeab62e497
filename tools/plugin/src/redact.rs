//! Redacts objects for support bundles. Secret objects are never included, so this targets credentials placed
//! elsewhere, such as in environment variables and arguments.

use quorate_format::secret::{self, HIDDEN};
use serde_json::Value;

/// Annotation with a copy of the whole object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Prefix of etcd's own environment variables. Their meaning is known, so only the sensitive ones are redacted. Any
/// other variable could hold a secret, so its value is always redacted.
const ETCD_ENV_PREFIX: &str = "ETCD_";

/// Redacts an object in place, and drops `managedFields` and the last-applied annotation.
pub fn object(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("managedFields");
            fields.remove(LAST_APPLIED);
            for (name, field) in fields {
                match field {
                    Value::Array(variables) if matches!(name.as_str(), "env" | "extraEnv") => {
                        variables.iter_mut().for_each(variable);
                    }
                    Value::String(text) if secret::is_secret(name) && !is_secret_ref(name) => HIDDEN.clone_into(text),
                    field => object(field),
                }
            }
        }
        Value::Array(items) => {
            let strings: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
            match strings.map(secret::arguments) {
                Some(arguments) => *items = arguments.into_iter().map(Value::from).collect(),
                None => items.iter_mut().for_each(object),
            }
        }
        _ => {}
    }
}

fn variable(variable: &mut Value) {
    let Some(text) = variable["value"].as_str() else { return };
    let name = variable["name"].as_str().filter(|name| name.starts_with(ETCD_ENV_PREFIX));
    let shown = name.map_or_else(|| HIDDEN.to_owned(), |name| secret::setting(name, text));
    variable["value"] = shown.into();
}

/// Returns whether the field refers to a Secret by name, rather than holding a secret value.
fn is_secret_ref(field: &str) -> bool {
    field.to_ascii_lowercase().contains("secret")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_are_redacted_in_args_env_and_fields() {
        let mut found = json!({
            "metadata": {"managedFields": [{"manager": "x"}], "annotations": {LAST_APPLIED: "{\"password\": \"hunter2\"}", "a": "b"}},
            "spec": {"containers": [{
                "args": ["--name=a", "--discovery-password=hunter2", "--discovery-password", "hunter2", "--log-level=info"],
                "env": [{"name": "HTTPS_PROXY", "value": "hunter2"}, {"name": "ETCD_INITIAL_CLUSTER", "value": "a=b"},
                    {"name": "ETCD_DISCOVERY_USER", "value": "me:hunter2"},
                    {"name": "C", "valueFrom": {"secretKeyRef": {"name": "s"}}}],
            }], "token": "hunter2", "passwordSecret": {"name": "s"}, "rootSecret": "r"},
        });
        object(&mut found);
        let wanted = json!({
            "metadata": {"annotations": {"a": "b"}},
            "spec": {"containers": [{
                "args": ["--name=a", "--discovery-password=***", "--discovery-password", "***", "--log-level=info"],
                "env": [{"name": "HTTPS_PROXY", "value": "***"}, {"name": "ETCD_INITIAL_CLUSTER", "value": "a=b"},
                    {"name": "ETCD_DISCOVERY_USER", "value": "me:***"},
                    {"name": "C", "valueFrom": {"secretKeyRef": {"name": "s"}}}],
            }], "token": "***", "passwordSecret": {"name": "s"}, "rootSecret": "r"},
        });
        assert_eq!(found, wanted);
    }
}
