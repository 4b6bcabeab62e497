//! Generates the Markdown API reference from the CRD schemas.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use serde_json::Value;

use super::field_info::{self, FieldInfo};
use crate::crd::v1alpha1::{
    EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdMember, EtcdRestore, EtcdUser, definitions,
};

/// Version of the Kubernetes API reference to link to.
const KUBERNETES_VERSION: &str = "v1.33";

const INTRODUCTION: &str = "\
# CRD reference

Every field of `quorate.io/v1alpha1`, generated from the types by `quorate-operator reference`; `make fix` writes this page. `kubectl explain
etcdcluster.spec` shows the same. Fields without a default may be left out unless they are marked as required. Built-in Kubernetes types
link to the Kubernetes API reference.
";

/// Renders the CRD reference as one Markdown page.
pub fn markdown() -> String {
    let infos = all_field_infos();
    let kinds = definitions().into_iter().zip(&infos).map(|((_, crd), infos)| kind(&crd, infos));
    std::iter::once(INTRODUCTION.to_owned()).chain(kinds).collect::<Vec<_>>().join("\n")
}

/// Returns the details of all fields, in the order of [`definitions`].
pub(crate) fn all_field_infos() -> [BTreeMap<String, FieldInfo>; 6] {
    [
        field_info::by_path::<EtcdCluster>(),
        field_info::by_path::<EtcdMember>(),
        field_info::by_path::<EtcdBackup>(),
        field_info::by_path::<EtcdBackupSchedule>(),
        field_info::by_path::<EtcdRestore>(),
        field_info::by_path::<EtcdUser>(),
    ]
}

fn kind(crd: &CustomResourceDefinition, infos: &BTreeMap<String, FieldInfo>) -> String {
    let page = page(crd, infos);
    let names = &crd.spec.names;
    let short = names.short_names.iter().flatten().map(|name| format!(", short `{name}`")).collect::<String>();
    let schema = crd.spec.versions.iter().filter_map(|version| version.schema.as_ref()?.open_api_v3_schema.as_ref());
    let about = schema.filter_map(|schema| schema.description.clone()).next().unwrap_or_default();
    let mut text = format!("## {}\n\n{about} In kubectl: `{}`{short}.\n", names.kind, names.plural);
    for part in ["spec", "status"] {
        let fields: Vec<&Field> =
            page.fields.iter().filter(|field| field.path.split(['.', '[']).next() == Some(part)).collect();
        if fields.is_empty() {
            continue;
        }
        let _ = write!(
            text,
            "\n### {} {part}\n\n| field | type | default | bounds | description |\n|---|---|---|---|---|\n",
            names.kind
        ); // Writing to a `String` never fails.
        for field in fields {
            let Field { path, type_, default, bounds, description, values } = field;
            let about = [description.as_str(), values.as_str()].join(" ");
            let _ = writeln!(text, "| `{path}` | {type_} | {default} | {} | {} |", cell(bounds), cell(about.trim()));
        }
    }
    if !page.rules.is_empty() {
        let _ = write!(
            text,
            "\n### {} rules\n\nThe API server rejects a resource that violates any of these rules.\n\n| field | rule | CEL |\n|---|---|---|\n",
            names.kind
        );
        for Rule { path, message, expression } in &page.rules {
            let _ = writeln!(text, "| `{path}` | {} | `{}` |", cell(message), cell(expression));
        }
    }
    text
}

/// Escapes `|`, which ends a table cell even inside code.
fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('\n', " ")
}

/// A row of the table of fields.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Field {
    pub(crate) path: String,
    pub(crate) type_: String,
    pub(crate) default: String,
    pub(crate) bounds: String,
    pub(crate) description: String,
    /// Meaning of each value, for an enum.
    pub(crate) values: String,
}

/// A CEL validation rule.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rule {
    pub(crate) path: String,
    pub(crate) message: String,
    pub(crate) expression: String,
}

/// Fields and rules of one kind.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) fields: Vec<Field>,
    pub(crate) rules: Vec<Rule>,
}

pub(crate) fn page(crd: &CustomResourceDefinition, infos: &BTreeMap<String, FieldInfo>) -> Page {
    let mut page = Page::default();
    for version in &crd.spec.versions {
        let schema = version.schema.as_ref().and_then(|schema| schema.open_api_v3_schema.as_ref());
        let schema = serde_json::to_value(schema).unwrap_or_default();
        rules("metadata", &schema, &mut page);
        for part in ["spec", "status"] {
            if let Some(schema) = schema["properties"].get(part) {
                rules(part, schema, &mut page);
                fields(part, schema, infos, &mut page);
            }
        }
    }
    page
}

fn rules(path: &str, schema: &Value, page: &mut Page) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    page.rules.extend(schema["x-kubernetes-validations"].as_array().into_iter().flatten().map(|rule| Rule {
        // Prefer `fieldPath`: a CEL rule on the whole resource uses it to name the field that it validates.
        path: rule["fieldPath"].as_str().map_or(path, |field| field.trim_start_matches('.')).to_owned(),
        message: text(&rule["message"]),
        expression: text(&rule["rule"]),
    }));
}

/// Adds all fields below an object. The fields inside of a Kubernetes type are left out.
fn fields(path: &str, schema: &Value, infos: &BTreeMap<String, FieldInfo>, page: &mut Page) {
    let required: Vec<&str> = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        let known = infos.get(&path);
        let builtin_type = known.and_then(|known| known.builtin_type.as_deref());
        let is_required = required.contains(&name.as_str()) && schema.get("default").is_none();
        page.fields.push(Field {
            path: path.clone(),
            type_: type_of(schema, builtin_type),
            default: if is_required { "required".to_owned() } else { default_of(schema) },
            bounds: bounds_of(schema),
            description: schema["description"].as_str().unwrap_or_default().to_owned(),
            values: known.map(|known| known.values.join(" ")).unwrap_or_default(),
        });
        rules(&path, schema, page);
        if builtin_type.is_none() {
            fields(&path, schema, infos, page);
            rules(&format!("{path}[]"), &schema["items"], page);
            fields(&format!("{path}[]"), &schema["items"], infos, page);
        }
    }
}

fn type_of(schema: &Value, builtin_type: Option<&str>) -> String {
    let kind = schema["type"].as_str().unwrap_or("any");
    if kind == "array" {
        return format!("list of {}", type_of(&schema["items"], builtin_type));
    }
    if let Some(builtin_type) = builtin_type {
        return link(builtin_type);
    }
    if let Some(values) = schema["enum"].as_array() {
        let mut values: Vec<String> =
            values.iter().filter_map(Value::as_str).map(|value| format!("`{value}`")).collect();
        values.sort();
        return values.join(", ");
    }
    match (kind, schema["format"].as_str(), schema.get("additionalProperties")) {
        ("string", Some("date-time"), _) => "time".to_owned(),
        ("object", _, Some(values)) => format!("map of {}", type_of(values, None)),
        (kind, ..) => kind.to_owned(),
    }
}

/// Returns a link to the documentation of a type such as `io.k8s.api.core.v1.Affinity`.
fn link(name: &str) -> String {
    let mut parts = name.rsplit('.');
    let (kind, version, group) = (parts.next(), parts.next(), parts.next());
    let [kind, version, group] = [kind, version, group].map(Option::unwrap_or_default);
    let anchor = format!("{}-{version}-{group}", kind.to_lowercase());
    format!("[{kind}](https://kubernetes.io/docs/reference/generated/kubernetes-api/{KUBERNETES_VERSION}/#{anchor})")
}

/// Returns the default of a field, or an empty string for objects and lists: the fields inside of an object show their
/// own defaults.
fn default_of(schema: &Value) -> String {
    match schema.get("default") {
        None | Some(Value::Null | Value::Object(_) | Value::Array(_)) => String::new(),
        Some(Value::String(text)) => format!("`{text}`"),
        Some(value) => format!("`{value}`"),
    }
}

fn bounds_of(schema: &Value) -> String {
    let number = |key: &str| schema[key].as_f64().map(|number| number.to_string());
    let mut bounds = Vec::new();
    bounds.extend(range(number("minimum"), number("maximum"), ""));
    bounds.extend(range(number("minLength").filter(|min| min != "0"), number("maxLength"), " characters"));
    bounds.extend(range(number("minItems").filter(|min| min != "0"), number("maxItems"), " items"));
    bounds.extend(schema["pattern"].as_str().map(|pattern| format!("`{pattern}`")));
    let items = &schema["items"];
    // The bounds of an object's fields are shown in their own rows.
    if items["type"].as_str().is_some_and(|kind| kind != "object") {
        let each = bounds_of(items);
        bounds.extend((!each.is_empty()).then(|| format!("each {each}")));
    }
    bounds.join(", ")
}

fn range(min: Option<String>, max: Option<String>, unit: &str) -> Option<String> {
    match (min, max) {
        (Some(min), Some(max)) => Some(format!("{min} to {max}{unit}")),
        (Some(min), None) => Some(format!("at least {min}{unit}")),
        (None, Some(max)) => Some(format!("at most {max}{unit}")),
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{Field, Page, all_field_infos, markdown, page};
    use crate::crd::*;

    fn pages() -> [Page; 6] {
        let infos = all_field_infos();
        let crds = v1alpha1::definitions();
        std::array::from_fn(|kind| page(&crds[kind].1, &infos[kind]))
    }

    fn field(path: &str) -> Field {
        pages()[0].fields.iter().find(|field| field.path == path).cloned().unwrap()
    }

    #[test]
    fn generated_reference_is_up_to_date() {
        let file = Path::new("../docs/operator/reference.md");
        let found = std::fs::read_to_string(file).unwrap_or_default();
        assert!(found == markdown(), "docs/operator/reference.md is out of date; run `make fix`");
    }

    #[test]
    fn every_field_is_described() {
        let pages = pages();
        assert!(pages[0].fields.len() > 70 && pages[1].fields.len() > 5, "fields are missing");
        let bare: Vec<String> = pages
            .into_iter()
            .flat_map(|page| page.fields)
            .filter(|field| field.description.trim().is_empty())
            .map(|field| field.path)
            .collect();
        assert_eq!(bare, [""; 0], "these have no description");
    }

    #[test]
    fn row_shows_type_default_and_bounds() {
        let replicas = field("spec.replicas");
        assert_eq!(
            (replicas.type_.as_str(), replicas.default.as_str(), replicas.bounds.as_str()),
            ("integer", "`3`", "0 to 9")
        );
        let arguments = field("spec.etcd.extraArgs");
        assert_eq!(arguments.type_, "list of string");
        assert_eq!(arguments.bounds, "at most 32 items, each at most 512 characters, `^--[a-z0-9-]+(=.*)?$`");
        assert_eq!(field("spec.storage.medium").default, "`Disk`");
        assert_eq!(field("status.members[].name").default, "required");
    }

    #[test]
    fn builtin_kubernetes_types_are_linked_not_expanded() {
        let affinity = field("spec.podTemplate.affinity");
        assert!(affinity.type_.starts_with("[Affinity](https://"), "{}", affinity.type_);
        assert!(affinity.type_.ends_with("#affinity-v1-core)"), "{}", affinity.type_);
        assert!(field("spec.podTemplate.tolerations").type_.starts_with("list of [Toleration]("));
        assert!(field("status.conditions").type_.contains("#condition-v1-meta"));
        let [cluster, ..] = pages();
        assert!(!cluster.fields.iter().any(|field| field.path.starts_with("spec.podTemplate.affinity.")));
    }

    #[test]
    fn enum_values_are_listed_with_descriptions() {
        assert!(field("status.phase").values.contains("`Unavailable`: No quorum of members responds."));
    }

    #[test]
    fn cel_rules_are_listed_with_messages() {
        let [cluster, ..] = pages();
        let of = |path: &str| cluster.rules.iter().filter(|rule| rule.path == path).count();
        assert_eq!(of("metadata"), 2);
        assert!(of("spec") >= 5);
        assert_eq!(of("spec.etcd.extraArgs"), 1);
        assert!(cluster.rules.iter().all(|rule| !rule.message.is_empty()));
    }

    /// Returns the first column of the table rows in a section of the page.
    fn rows(page: &str, section: &str) -> Vec<String> {
        let (_, after) = page.split_once(&format!("## {section}\n")).unwrap();
        let section = after.split("\n## ").next().unwrap();
        let row = |line: &str| Some(line.strip_prefix("| `")?.split_once('`')?.0.to_owned());
        section.lines().filter_map(row).collect()
    }

    fn sorted(mut names: Vec<String>) -> Vec<String> {
        names.sort();
        names
    }

    /// Compares the docs with the names in the source of `condition.rs` and `step.rs`, and with the phases in the
    /// schema.
    #[test]
    fn every_condition_reason_phase_and_step_is_documented() {
        let page = std::fs::read_to_string("../docs/operator/conditions.md").unwrap();
        let names_in = |code: &str, before: &str| {
            let names = code.lines().filter_map(|line| Some(line.split_once(before)?.1.split_once('"')?.0.to_owned()));
            sorted(names.collect())
        };
        let conditions = include_str!("../condition.rs");
        assert_eq!(sorted(rows(&page, "Conditions")), names_in(conditions, ": &str = \""));
        assert_eq!(sorted(rows(&page, "Reasons")), names_in(conditions, " => \""));
        assert_eq!(sorted(rows(&page, "Steps")), names_in(include_str!("../../plan/step.rs"), " => \""));
        let phases = field("status.phase").type_.split(", ").map(|phase| phase.trim_matches('`').to_owned()).collect();
        assert_eq!(sorted(rows(&page, "Phases")), sorted(phases));
    }
}
