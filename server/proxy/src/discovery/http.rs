//! The v2 discovery protocol, in which a token is a URL. Responses and error codes are those of the keys API that etcd
//! had up to 3.5.

use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use quorate_api::admin;
use quorate_proto::mvccpb::KeyValue;
use serde_json::{Value, json};

use super::registry::{Error, PREFIX, RegistrationEvent, Registry};

/// Long-poll timeout. The client then gets an empty response and must poll again.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_BODY_BYTES: usize = 16 << 10;
const DEFAULT_SIZE: &str = "3";
/// Token path prefixes of etcd's v2 keys API and of the examples in etcd's documentation.
const V2_PATH_PREFIXES: [&str; 2] = ["/v2/keys/_etcd/registry", "/v2/keys/discovery"];

#[derive(Clone)]
pub struct Service {
    pub registry: Registry,
    /// Base URL of new tokens. Defaults to the request's host.
    pub public_url: Option<String>,
    pub uses_tls: bool,
}

pub fn router(service: Service) -> Router {
    Router::new()
        .route("/health", get(health))
        .route("/new", any(create))
        .fallback(keys)
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .with_state(service)
}

async fn health(State(service): State<Service>) -> Response {
    match service.registry.ping().await {
        Ok(()) => json_response(StatusCode::OK, &json!({ "health": "true", "reason": "" }), None),
        Err(error) => {
            let reason = error.to_string();
            json_response(StatusCode::SERVICE_UNAVAILABLE, &json!({ "health": "false", "reason": reason }), None)
        }
    }
}

/// Creates a token and responds with its URL as plain text.
async fn create(State(service): State<Service>, method: Method, uri: Uri, headers: HeaderMap, body: Bytes) -> Response {
    if !matches!(method, Method::GET | Method::PUT | Method::POST) {
        return StatusCode::METHOD_NOT_ALLOWED.into_response();
    }
    let size = parameter(&uri, &body, "size").unwrap_or_else(|| DEFAULT_SIZE.to_owned());
    // HTTP/2 requests have the host in their URI.
    let request_host =
        headers.get(header::HOST).and_then(|host| host.to_str().ok()).or(uri.authority().map(|host| host.as_str()));
    let base = match (&service.public_url, request_host) {
        (Some(url), _) => url.trim_end_matches('/').to_owned(),
        (None, Some(host)) => format!("{}://{host}", if service.uses_tls { "https" } else { "http" }),
        (None, None) => return (StatusCode::BAD_REQUEST, "the request has no Host header\n").into_response(),
    };
    match service.registry.create(&size).await {
        Ok(token) => format!("{base}/{token}").into_response(),
        Err(error) => {
            let status = match &error {
                Error::TooManyTokens(_) | Error::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::BAD_REQUEST,
            };
            (status, format!("{error}\n")).into_response()
        }
    }
}

/// The key that a request path addresses.
#[derive(Debug, PartialEq, Eq)]
enum Key<'a> {
    Token(&'a str),
    Size(&'a str),
    Member(&'a str, &'a str),
}

impl<'a> Key<'a> {
    fn from_path(path: &'a str) -> Option<Self> {
        let path = V2_PATH_PREFIXES.iter().find_map(|old| path.strip_prefix(old)).unwrap_or(path);
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        match parts.as_slice() {
            [token] => Some(Self::Token(token)),
            [token, "_config", "size"] => Some(Self::Size(token)),
            [token, id] => Some(Self::Member(token, id)),
            _ => None,
        }
    }
}

async fn keys(State(service): State<Service>, method: Method, uri: Uri, body: Bytes) -> Response {
    let Some(key) = Key::from_path(uri.path()) else { return admin::not_found().await };
    let registry = &service.registry;
    let waits = parameter(&uri, &[], "wait").is_some_and(|wait| wait == "true");
    let response = match (method, key) {
        (Method::GET, Key::Token(token)) if waits => wait(registry, token, None, &uri).await,
        (Method::GET, Key::Member(token, id)) if waits => wait(registry, token, Some(id), &uri).await,
        (Method::GET, Key::Token(token)) => registry.list(token).await.map(|(pairs, revision)| {
            let nodes: Vec<Value> = pairs.iter().map(|pair| node(token, pair)).collect();
            let first = pairs.iter().map(|pair| pair.create_revision).min().unwrap_or(revision);
            let key = format!("{PREFIX}{token}");
            let list = json!({
                "key": key, "dir": true, "nodes": nodes, "modifiedIndex": first, "createdIndex": first,
            });
            json_response(StatusCode::OK, &json!({ "action": "get", "node": list }), Some(revision))
        }),
        (Method::GET, Key::Size(token)) => registry.size(token).await.map(|(pair, revision)| {
            json_response(StatusCode::OK, &json!({ "action": "get", "node": node(token, &pair) }), Some(revision))
        }),
        (Method::GET, Key::Member(token, id)) => registry.member(token, id).await.map(|(pair, revision)| {
            json_response(StatusCode::OK, &json!({ "action": "get", "node": node(token, &pair) }), Some(revision))
        }),
        (Method::PUT, Key::Size(token)) => {
            let size = parameter(&uri, &body, "value").unwrap_or_default();
            let result = registry.set_size(token, &size).await;
            result.map(|revision| created(token, &format!("{PREFIX}{token}/_config/size"), &size, revision))
        }
        (Method::PUT, Key::Member(token, id)) => {
            let value = parameter(&uri, &body, "value").unwrap_or_default();
            let result = registry.register(token, id, &value).await;
            result.map(|revision| created(token, &format!("{PREFIX}{token}/{id}"), &value, revision))
        }
        (Method::DELETE, Key::Member(token, id)) => registry.remove(token, id).await.map(|(pair, revision)| {
            let deleted = json!({ "key": format!("{PREFIX}{token}/{id}"), "modifiedIndex": revision,
                "createdIndex": pair.create_revision });
            let response = json!({ "action": "delete", "node": deleted, "prevNode": node(token, &pair) });
            json_response(StatusCode::OK, &response, Some(revision))
        }),
        _ => return StatusCode::METHOD_NOT_ALLOWED.into_response(),
    };
    response.unwrap_or_else(|error| error_response(&error))
}

async fn wait(registry: &Registry, token: &str, id: Option<&str>, uri: &Uri) -> Result<Response, Error> {
    let from = parameter(uri, &[], "waitIndex").and_then(|index| index.parse().ok()).unwrap_or_default();
    let Ok(event) = tokio::time::timeout(LONG_POLL_TIMEOUT, registry.next_event(token, id, from)).await else {
        return Ok(StatusCode::OK.into_response());
    };
    let RegistrationEvent { is_removal, pair, revision } = event?;
    let action = match is_removal {
        true => "delete",
        false if pair.create_revision == pair.mod_revision => "create",
        false => "set",
    };
    Ok(json_response(StatusCode::OK, &json!({ "action": action, "node": node(token, &pair) }), Some(revision)))
}

/// Converts a key-value pair to a v2 node. v2 paths omit the `members/` segment of the stored key.
fn node(token: &str, pair: &KeyValue) -> Value {
    let key = String::from_utf8_lossy(&pair.key);
    let name = key.strip_prefix(&format!("{PREFIX}{token}/")).unwrap_or(&key);
    let name = name.strip_prefix("members/").unwrap_or(name);
    json!({
        "key": format!("{PREFIX}{token}/{name}"),
        "value": String::from_utf8_lossy(&pair.value),
        "modifiedIndex": pair.mod_revision,
        "createdIndex": pair.create_revision,
    })
}

fn created(token: &str, key: &str, value: &str, revision: i64) -> Response {
    tracing::info!(token, key, value, "registered");
    let node = json!({ "key": key, "value": value, "modifiedIndex": revision, "createdIndex": revision });
    json_response(StatusCode::CREATED, &json!({ "action": "create", "node": node }), Some(revision))
}

fn error_response(error: &Error) -> Response {
    let (status, code, message, revision) = match error {
        Error::NotFound { revision, .. } => (StatusCode::NOT_FOUND, 100, "Key not found", *revision),
        Error::Exists { revision, .. } => (StatusCode::PRECONDITION_FAILED, 105, "Key already exists", *revision),
        Error::Compacted(revision) => {
            (StatusCode::BAD_REQUEST, 401, "The event in requested index is outdated and cleared", *revision)
        }
        Error::Token(_) | Error::Id(_) | Error::Size { .. } | Error::Value => {
            (StatusCode::BAD_REQUEST, 209, "Invalid field", 0)
        }
        Error::TooManyMembers => (StatusCode::FORBIDDEN, 110, "The request requires user authentication", 0),
        Error::TooManyTokens(_) | Error::Unavailable(_) => {
            (StatusCode::SERVICE_UNAVAILABLE, 300, "Raft Internal Error", 0)
        }
    };
    let body = json!({ "errorCode": code, "message": message, "cause": error.to_string(), "index": revision });
    json_response(status, &body, Some(revision))
}

fn json_response(status: StatusCode, body: &Value, revision: Option<i64>) -> Response {
    let mut response = (status, [(header::CONTENT_TYPE, "application/json")], format!("{body}\n")).into_response();
    if let Some(revision) = revision {
        response.headers_mut().insert("X-Etcd-Index", HeaderValue::from(revision));
    }
    response
}

/// Returns a parameter from the form body, or else from the query string.
fn parameter(uri: &Uri, body: &[u8], name: &str) -> Option<String> {
    let query = uri.query().unwrap_or_default().as_bytes();
    let mut pairs = form_urlencoded::parse(body).chain(form_urlencoded::parse(query));
    pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_paths_parse_to_token_size_or_member() {
        assert_eq!(Key::from_path("/abc"), Some(Key::Token("abc")));
        assert_eq!(Key::from_path("/abc/_config/size"), Some(Key::Size("abc")));
        assert_eq!(Key::from_path("/v2/keys/_etcd/registry/abc/12ef"), Some(Key::Member("abc", "12ef")));
        assert_eq!(Key::from_path("/v2/keys/discovery/abc/"), Some(Key::Token("abc")));
        assert_eq!((Key::from_path("/"), Key::from_path("/a/b/c")), (None, None));
    }
}
