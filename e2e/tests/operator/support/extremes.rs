//! Generates extreme values for the fields of an OpenAPI schema. Many are invalid; callers filter them with a
//! server-side dry run.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};

const INTEGERS: [i64; 10] = [
    i64::MIN,
    i32::MIN as i64 - 1,
    i32::MIN as i64,
    -1,
    0,
    i32::MAX as i64,
    i32::MAX as i64 + 1,
    99_999_999_999,
    1 << 53,
    i64::MAX,
];
const TIMES: [&str; 9] = [
    "9999-12-31T23:59:59Z",
    "9998-12-31T23:59:59-23:59",
    "0000-01-01T00:00:00Z",
    "0001-01-01T00:00:00+23:59",
    "1969-12-31T23:59:59Z",
    "2026-01-01T00:00:00+30:00",
    "2026-01-01T00:00:00+00:99",
    "2026-01-01t00:00:00z",
    "2026-01-01T00:00:00.12345678901234567890Z",
];
/// Quantities, durations, versions, cron expressions and URLs. Host names use the reserved `.invalid` TLD.
const STRINGS: [&str; 24] = [
    "",
    " ",
    "0",
    "-1",
    "a\nb\u{0}ä\u{1F980}",
    "$(NAMESPACE)",
    "1e999999999",
    "1e-999999999",
    "0.0000000000000000000001",
    "9223372036854775807",
    "99999999999999999999999999999999",
    "99999999999999999999999999Pi",
    "8Ei",
    "64Ti",
    "999999999999999h",
    "999999999999999w",
    "99999999999999ms",
    "3.999.999",
    "0 0 31 2 *",
    "*/0 * * * *",
    "59 23 31 12 *",
    "Pacific/Kiritimati",
    "https://host.invalid:99999",
    "https://$(MEMBER).invalid:0",
];
/// Length of a long string if the schema has no limit.
const LONG_STRING_LEN: u64 = 3000;

/// One segment of a path into a schema.
#[derive(Clone)]
enum PathSegment<'a> {
    Field(&'a str),
    Item,
}

/// The path to a scalar field, with the subschema at each segment.
type Leaf<'a> = Vec<(PathSegment<'a>, &'a Value)>;

/// Mutates the specs of one kind.
pub struct SpecMutator<'a> {
    /// The schema's scalar fields, grouped by type. A mutation picks a random group and then a field in it. Picking
    /// from all fields at once would mostly hit plain strings.
    groups: Vec<Vec<Leaf<'a>>>,
    random: StdRng,
}

impl<'a> SpecMutator<'a> {
    pub fn new(schema: &'a Value, seed: u64) -> SpecMutator<'a> {
        let mut all = Vec::new();
        collect(schema, &Vec::new(), &mut all);
        let type_of = |leaf: &Leaf<'a>| {
            let schema = leaf[leaf.len() - 1].1;
            (schema["type"].as_str(), schema["format"].as_str(), schema["pattern"].is_string())
        };
        all.sort_by_key(type_of);
        let groups = all.chunk_by(|one, other| type_of(one) == type_of(other)).map(<[_]>::to_vec).collect();
        SpecMutator { groups, random: StdRng::seed_from_u64(seed) }
    }

    /// Returns `spec` with an extreme value in one field, and with the required fields of the objects around that
    /// field.
    pub fn mutate(&mut self, spec: &Value) -> Value {
        let leaf = self.groups.choose(&mut self.random).unwrap().choose(&mut self.random).unwrap().clone();
        let mut changed = spec.clone();
        let mut slot = &mut changed;
        for (step, schema) in &leaf {
            slot = match step {
                PathSegment::Field(name) => &mut slot[*name],
                PathSegment::Item => {
                    let list = slot.as_array_mut().unwrap();
                    list.resize(list.len().max(1), Value::Null);
                    &mut list[0]
                }
            };
            if slot.is_null() {
                *slot = minimal_value(schema);
            }
        }
        *slot = self.extreme(leaf[leaf.len() - 1].1);
        changed
    }

    fn extreme(&mut self, schema: &Value) -> Value {
        let integers = INTEGERS.map(Value::from).into_iter().chain([json!(u64::MAX), json!(1e30)]);
        let long = "a".repeat(schema["maxLength"].as_u64().unwrap_or(LONG_STRING_LEN) as usize);
        let strings = STRINGS.map(Value::from).into_iter().chain([json!(long)]);
        let bounds: Vec<i64> =
            ["minimum", "maximum"].iter().filter_map(|key| Some(schema[key].as_f64()? as i64)).collect();
        let choices: Vec<Value> = match schema["type"].as_str() {
            _ if schema["enum"].is_array() => schema["enum"].as_array().unwrap().clone(),
            _ if !bounds.is_empty() && self.random.random_bool(0.5) => bounds.into_iter().map(Value::from).collect(),
            Some("boolean") => vec![json!(true), json!(false)],
            Some("integer" | "number") => integers.collect(),
            Some("string") if schema["format"] == "date-time" => TIMES.map(Value::from).into(),
            Some("string") => strings.collect(),
            // A quantity, a port, or a field that may have any type.
            _ => integers.chain(strings).chain([json!(0.5), json!(true), json!([]), json!({})]).collect(),
        };
        choices.choose(&mut self.random).unwrap().clone()
    }
}

fn collect<'a>(schema: &'a Value, path: &Leaf<'a>, all: &mut Vec<Leaf<'a>>) {
    let fields = schema["properties"].as_object().into_iter().flatten();
    let mut parts: Leaf<'a> = fields.map(|(name, part)| (PathSegment::Field(name), part)).collect();
    // Use `memory` as the key of every map: resource lists require a known resource name, and other maps accept any
    // key.
    let others =
        [(PathSegment::Field("memory"), &schema["additionalProperties"]), (PathSegment::Item, &schema["items"])];
    parts.extend(others.into_iter().filter(|(_, part)| part.is_object()));
    if parts.is_empty() {
        all.push(path.clone());
    }
    for part in parts {
        collect(part.1, &[&path[..], &[part]].concat(), all);
    }
}

/// Returns an ordinary value that has only the required fields.
fn minimal_value(schema: &Value) -> Value {
    match schema["type"].as_str() {
        _ if schema["enum"].is_array() => schema["enum"][0].clone(),
        Some("object") => {
            let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let fields = required.map(|name| (name.to_owned(), minimal_value(&schema["properties"][name])));
            Value::Object(fields.collect::<Map<_, _>>())
        }
        Some("array") => json!([]),
        Some("boolean") => json!(false),
        Some("string") => json!("a"),
        _ => json!(1),
    }
}
