//! OpenAPI 3.1 description of the gateway, generated from the protobuf descriptors: paths, messages, and their
//! comments.

use serde_json::{Map, Value, json};

use super::route::{Route, Routes};
use super::schema::{ERROR_SCHEMA, Schemas, comment, describe, reference};

const JSON: &str = "application/json";
/// Methods that refuse a call with HTTP status 500, because their errors have no specific gRPC code. As in etcd, Lock
/// and Election return the error messages of the services that they call, without the codes. etcd also has no code for
/// an unknown action in `Downgrade`, and for a password hash that isn't base64.
const UNKNOWN_CODE_METHODS: [&str; 4] = [
    "v3lockpb.Lock.",
    "v3electionpb.Election.",
    "etcdserverpb.Maintenance.Downgrade",
    "etcdserverpb.Auth.UserChangePassword",
];

pub fn document(routes: &Routes) -> Value {
    let mut schemas = Schemas::default();
    let paths: Map<String, Value> =
        routes.iter().map(|(path, route)| (path.to_owned(), json!({ "post": operation(path, route) }))).collect();
    routes.iter().for_each(|(_, route)| schemas.add_input(&route.input()));
    routes.iter().for_each(|(_, route)| schemas.add_output(&route.output()));
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Quorate",
            "description": "etcd's API with requests and responses in JSON. Every call is a POST; other methods return status 501.",
            "version": env!("CARGO_PKG_VERSION"),
        },
        "paths": paths,
        "components": {
            "schemas": schemas.finish(),
            "securitySchemes": { "token": { "type": "apiKey", "in": "header", "name": "Authorization" } },
        },
        "security": [{}, { "token": [] }],
    })
}

fn operation(path: &str, route: &Route) -> Value {
    let method = &route.method;
    let service = method.parent_service();
    let output = reference(route.output().full_name());
    let response = match method.is_server_streaming() {
        true => json!({
            "type": "object",
            "properties": { "result": output, "error": reference(ERROR_SCHEMA) },
            "description": "The response body is a stream of these objects, one per line.",
        }),
        false => output,
    };
    let mut operation = Map::new();
    operation.insert("operationId".to_owned(), path.trim_start_matches("/v3/").replace(['/', '-'], "_").into());
    operation.insert("tags".to_owned(), json!([service.name()]));
    operation.insert("summary".to_owned(), method.name().into());
    describe(&mut operation, comment(&method.parent_file(), method.path()));
    let request = match method.is_client_streaming() {
        true => "A sequence of these objects. The server handles each one as it arrives.",
        false => "An empty body stands for an empty object.",
    };
    operation.insert(
        "requestBody".to_owned(),
        json!({ "description": request, "content": content(reference(route.input().full_name())) }),
    );
    operation.insert("responses".to_owned(), responses(method.full_name(), response).into());
    operation.into()
}

/// Returns the documented responses of a method. The response `default` stands for failures of the server itself.
fn responses(method: &str, response: Value) -> Map<String, Value> {
    let failures = [
        ("400", "The request is invalid, or the current state of the cluster doesn't allow it."),
        ("401", "The token is invalid or has expired."),
        ("403", "The user doesn't have the permission for this call."),
        ("404", "The object of the request, such as a lease or a member, doesn't exist."),
        ("429", "The request is too large, there are too many requests, or the database is full."),
        ("503", "The cluster has no leader or no quorum, or the member is stopping."),
        ("504", "The client's deadline was exceeded."),
        ("default", "Internal error of the server."),
    ];
    let refused = UNKNOWN_CODE_METHODS.iter().any(|prefix| method.starts_with(prefix));
    let refused = refused.then_some(("500", "The call was refused. The message has the reason."));
    let failures = failures.into_iter().chain(refused);
    let mut responses: Map<String, Value> = failures
        .map(|(code, why)| {
            (code.to_owned(), json!({ "description": why, "content": content(reference(ERROR_SCHEMA)) }))
        })
        .collect();
    responses.insert("200".to_owned(), json!({ "description": "Success.", "content": content(response) }));
    responses
}

fn content(schema: Value) -> Value {
    json!({ JSON: { "schema": schema } })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn collect_references<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
        match value {
            Value::Object(fields) => {
                found.extend(fields.get("$ref").and_then(Value::as_str));
                fields.values().for_each(|field| collect_references(field, found));
            }
            Value::Array(items) => items.iter().for_each(|item| collect_references(item, found)),
            _ => {}
        }
    }

    #[test]
    fn openapi_covers_all_routes_and_all_refs_resolve() {
        let routes = Routes::load().unwrap();
        let document = document(&routes);
        for (path, _) in routes.iter() {
            assert!(document["paths"][path]["post"]["requestBody"].is_object(), "{path}");
        }
        let mut references = Vec::new();
        collect_references(&document, &mut references);
        assert!(references.len() > routes.iter().count());
        for reference in references {
            let pointer = reference.strip_prefix('#').unwrap();
            assert!(document.pointer(pointer).is_some(), "{reference}");
        }
    }

    #[test]
    fn request_schema_follows_protobuf_json_mapping() {
        let document = document(&Routes::load().unwrap());
        let range = &document["components"]["schemas"]["etcdserverpb.RangeRequest"]["properties"];
        assert_eq!(range["key"]["type"], json!(["string", "null"]));
        assert_eq!(range["key"]["format"], "byte");
        let limit = &range["limit"];
        assert_eq!(limit["description"], "Largest number of pairs to return, 0 for all.");
        assert_eq!(limit["type"], json!(["string", "integer", "null"]));
        assert_eq!((&limit["minimum"], &limit["maximum"]), (&i64::MIN.into(), &i64::MAX.into()));
        assert_eq!(range["sort_order"]["anyOf"][0]["$ref"], "#/components/schemas/etcdserverpb.RangeRequest.SortOrder");
        let order = &document["components"]["schemas"]["etcdserverpb.RangeRequest.SortOrder"];
        assert_eq!(order["enum"], json!(["NONE", "ASCEND", "DESCEND"]));
    }

    /// Only requests may contain `null` or unquoted 64-bit integers.
    #[test]
    fn response_schema_has_string_int64_and_no_nulls() {
        let document = document(&Routes::load().unwrap());
        let header = &document["components"]["schemas"]["etcdserverpb.ResponseHeader"]["properties"];
        assert_eq!(header["cluster_id"]["type"], "string");
        assert_eq!(header["cluster_id"]["pattern"], "^(0|[1-9][0-9]*)$");
        let range = &document["components"]["schemas"]["etcdserverpb.RangeResponse"]["properties"];
        assert_eq!(range["header"]["$ref"], "#/components/schemas/etcdserverpb.ResponseHeader");
    }

    #[test]
    fn schema_forbids_multiple_oneof_fields() {
        let document = document(&Routes::load().unwrap());
        let operation = &document["components"]["schemas"]["etcdserverpb.RequestOp"];
        let pairs = operation["not"]["anyOf"].as_array().unwrap();
        assert_eq!(pairs.len(), 6, "of four fields");
        assert_eq!(pairs[0]["required"], json!(["request_range", "request_put"]));
    }

    #[test]
    fn http_500_is_documented_only_for_grpc_unknown_errors() {
        let document = document(&Routes::load().unwrap());
        for (path, item) in document["paths"].as_object().unwrap() {
            let without_code = ["/v3/lock/", "/v3/election/", "/v3/maintenance/downgrade", "/v3/auth/user/changepw"];
            let without_code = without_code.iter().any(|prefix| path.starts_with(prefix));
            assert_eq!(item["post"]["responses"]["500"].is_object(), without_code, "{path}");
        }
    }

    #[test]
    fn operation_ids_are_unique() {
        let document = document(&Routes::load().unwrap());
        let paths = document["paths"].as_object().unwrap();
        let ids: BTreeSet<&str> = paths.values().map(|path| path["post"]["operationId"].as_str().unwrap()).collect();
        assert_eq!(ids.len(), paths.len());
    }
}
