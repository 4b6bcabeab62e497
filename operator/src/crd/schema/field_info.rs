//! Field metadata that a CRD schema loses: the names of built-in Kubernetes types, and the descriptions of enum values.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

/// Recursion limit for self-referential schemas. It exceeds the depth of every real field.
const MAX_DEPTH: usize = 12;

/// Details of one field.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct FieldInfo {
    /// Full name of the field's type, if it is a built-in Kubernetes type.
    pub(crate) builtin_type: Option<String>,
    /// One sentence for each described value of an enum.
    pub(crate) values: Vec<String>,
}

/// Returns the details of all fields of `T` by path, such as `spec.podTemplate.affinity`.
pub(crate) fn by_path<T: JsonSchema>() -> BTreeMap<String, FieldInfo> {
    let schema = SchemaSettings::openapi3().into_generator().into_root_schema_for::<T>();
    let root = serde_json::to_value(schema).unwrap_or_default();
    let mut infos = BTreeMap::new();
    for part in ["spec", "status"] {
        collect(&root, &root["properties"][part], part, MAX_DEPTH, &mut infos);
    }
    infos
}

fn collect(root: &Value, schema: &Value, path: &str, depth: usize, infos: &mut BTreeMap<String, FieldInfo>) {
    if depth == 0 {
        return;
    }
    if let Some(name) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
        if name.starts_with("io.k8s.") {
            infos.entry(path.to_owned()).or_default().builtin_type = Some(name.to_owned());
            return;
        }
        collect(root, &root["components"]["schemas"][name], path, depth - 1, infos);
    }
    for group in ["allOf", "anyOf", "oneOf"] {
        for schema in schema[group].as_array().into_iter().flatten() {
            if let (Some(value), Some(about)) = (value_of(schema), schema["description"].as_str()) {
                infos.entry(path.to_owned()).or_default().values.push(format!("`{value}`: {}", one_line(about)));
            }
            collect(root, schema, path, depth - 1, infos);
        }
    }
    for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
        collect(root, schema, &format!("{path}.{name}"), depth - 1, infos);
    }
    if let Some(items) = schema.get("items") {
        // A list of a Kubernetes type is documented as one field. In a list of our own type, each field is documented.
        collect(root, items, &list_path(items, path), depth - 1, infos);
    }
}

fn list_path(items: &Value, path: &str) -> String {
    let is_builtin = items["$ref"].as_str().is_some_and(|name| name.contains("io.k8s."));
    if is_builtin { path.to_owned() } else { format!("{path}[]") }
}

fn value_of(schema: &Value) -> Option<&str> {
    let only = schema["enum"].as_array().filter(|values| values.len() == 1).and_then(|values| values.first());
    schema.get("const").or(only).and_then(Value::as_str)
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
