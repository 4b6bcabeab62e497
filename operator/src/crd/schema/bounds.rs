//! Adds schema bounds, so that the API server rejects values that the operator couldn't deserialize. The schemas of
//! built-in Kubernetes types have none.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    JSON, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use serde_json::json;

/// Pattern of a quantity, such as `500m` or `1.5Gi`.
const QUANTITY: &str = r"^[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+)?$";
/// Pattern of a timestamp's UTC offset. The API server alone would accept any two digits as its hours.
const OFFSET: &str = r"([Zz]|[+-]([01][0-9]|2[0-3]):[0-5][0-9])$";

/// Adds the bounds to a CRD's `spec`.
pub(crate) fn add(root: &mut JSONSchemaProps) {
    if let Some(spec) = root.properties.as_mut().and_then(|properties| properties.get_mut("spec")) {
        bound(spec);
    }
}

fn bound(schema: &mut JSONSchemaProps) {
    if schema.format.as_deref() == Some("int32") || schema.x_kubernetes_int_or_string == Some(true) {
        schema.minimum.get_or_insert(i32::MIN.into());
        schema.maximum.get_or_insert(i32::MAX.into());
    }
    if schema.format.as_deref() == Some("date-time") {
        schema.pattern = Some(OFFSET.to_owned());
    }
    for (name, property) in schema.properties.iter_mut().flatten() {
        match &mut property.additional_properties {
            Some(JSONSchemaPropsOrBool::Schema(value)) if matches!(name.as_str(), "limits" | "requests") => {
                **value = quantity()
            }
            // These quantities can exceed 32 bits.
            _ if matches!(name.as_str(), "sizeLimit" | "divisor") => {}
            _ => bound(property),
        }
    }
    if let Some(JSONSchemaPropsOrArray::Schema(item)) = &mut schema.items {
        bound(item);
    }
}

/// Returns a schema for a string or a number, since pods accept `cpu: 0.5`. A CRD schema can't list two types, so this
/// one is untyped and excludes all others.
fn quantity() -> JSONSchemaProps {
    let others = [json!(true), json!(false), json!([]), json!({})].map(JSON);
    JSONSchemaProps {
        x_kubernetes_preserve_unknown_fields: Some(true),
        pattern: Some(QUANTITY.to_owned()),
        max_items: Some(0),
        max_properties: Some(0),
        not: Some(Box::new(JSONSchemaProps { enum_: Some(others.into()), ..JSONSchemaProps::default() })),
        ..JSONSchemaProps::default()
    }
}
