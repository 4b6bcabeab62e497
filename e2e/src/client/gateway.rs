//! Sends requests to the JSON gateway, and normalises responses so that tests can compare two servers.

use std::convert::Infallible;
use std::time::Duration;

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::{Method, Request, Response};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::Error;
use crate::binaries::Flavour;
use crate::cluster::Cluster;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Capacity of a stream's request queue.
const REQUEST_QUEUE_SIZE: usize = 8;
/// Fields that differ between runs, or between servers because they describe the server itself.
const VARIABLE_FIELDS: [&str; 11] = [
    "cluster_id",
    "member_id",
    "raft_term",
    "leader",
    "dbSize",
    "dbSizeInUse",
    "raftIndex",
    "raftTerm",
    "raftAppliedIndex",
    "hash",
    "token",
];
/// A number with at least this many digits is treated as a server-generated ID, and is masked before responses are
/// compared. IDs that the tests choose are shorter.
const ID_DIGITS: usize = 15;
/// A loopback URL of at least this length is treated as a running member's URL, whose port varies, and is masked before
/// responses are compared. The fixed URLs in test requests have shorter port numbers.
const ADDRESS_CHARS: usize = "http://127.0.0.1:1024".len();
/// Prefixes of error messages about malformed JSON. The rest of such a message depends on the parser.
const PARSER_ERROR_PREFIXES: [&str; 4] = ["proto:", "invalid character", "unexpected EOF", "invalid value"];

/// A request in a table of test steps.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    pub method: &'static str,
    pub path: &'static str,
    pub body: &'static str,
    /// Close the connection after the first line, because the response doesn't end.
    pub only_first_line: bool,
}

impl Step {
    pub const fn first_line(self) -> Step {
        Step { only_first_line: true, ..self }
    }
}

/// Returns a POST request.
pub const fn post(path: &'static str, body: &'static str) -> Step {
    with_method("POST", path, body)
}

/// Returns a request with any method.
pub const fn with_method(method: &'static str, path: &'static str, body: &'static str) -> Step {
    Step { method, path, body, only_first_line: false }
}

/// A fully buffered HTTP response.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub code: u16,
    pub headers: Vec<(String, String)>,
    pub body: String,
}

impl HttpResponse {
    /// Returns the status, content type and normalised body as text.
    pub fn comparable(&self) -> String {
        let kind = self.headers.iter().find(|(name, _)| name == "content-type");
        let kind = kind.map(|(_, value)| value.as_str()).unwrap_or_default();
        let lines: Vec<String> = lines(&self.body).iter().map(Value::to_string).collect();
        format!("{} {kind}\n{}", self.code, lines.join("\n"))
    }
}

/// Parses and normalises newline-delimited JSON. Any other input is returned unchanged as a single string.
pub fn lines(text: &str) -> Vec<Value> {
    let parsed: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(text).into_iter().collect();
    match parsed {
        Ok(lines) => lines.into_iter().map(normalise_json).collect(),
        Err(_) => vec![Value::from(text)],
    }
}

/// Replaces values that differ between runs.
pub fn normalise_json(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let field = |(name, value): (String, Value)| {
                let value = match name.as_str() {
                    // Don't mask objects. `leader` is usually a member ID, which varies, but in Election responses it
                    // is an object that is the same in every run.
                    variable if VARIABLE_FIELDS.contains(&variable) && !value.is_object() => Value::from("VARIES"),
                    "TTL" => round_ttl(value),
                    "members" => sorted(normalise_json(value)),
                    _ => normalise_json(value),
                };
                (name, value)
            };
            fields.into_iter().map(field).collect()
        }
        Value::Array(items) => items.into_iter().map(normalise_json).collect(),
        Value::String(text) if text.len() >= ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit()) => {
            Value::from("ID")
        }
        Value::String(text) if text.starts_with("http://127.0.0.1:") && text.len() >= ADDRESS_CHARS => {
            Value::from("ADDRESS")
        }
        Value::String(text) if PARSER_ERROR_PREFIXES.iter().any(|words| text.starts_with(words)) => {
            Value::from("NO REQUEST")
        }
        other => other,
    }
}

/// Sorts members by their normalised text. Servers list them by id, and ids are random.
fn sorted(list: Value) -> Value {
    match list {
        Value::Array(mut items) => {
            items.sort_by_key(Value::to_string);
            Value::Array(items)
        }
        other => other,
    }
}

/// Rounds a TTL just below 600 s up to 600, to hide the seconds since the lease was granted.
fn round_ttl(given: Value) -> Value {
    match given.as_str().and_then(|text| text.parse::<i64>().ok()) {
        Some(seconds) if (590..600).contains(&seconds) => Value::from("600"),
        _ => given,
    }
}

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Starts upstream's server and the server under test, and returns both with their gateways.
pub async fn start_both() -> Result<[(Cluster, Gateway); 2], Error> {
    let theirs = Cluster::single(Flavour::Upstream).await?;
    let ours = Cluster::single(Flavour::under_test()).await?;
    Ok([theirs, ours].map(|cluster| {
        let gateway = Gateway::new(&cluster.endpoints()[0]);
        (cluster, gateway)
    }))
}

/// Client for the gateway of a member.
#[derive(Clone, Debug)]
pub struct Gateway {
    client: legacy::Client<HttpConnector, Body>,
    endpoint: String,
}

impl Gateway {
    pub fn new(endpoint: &str) -> Gateway {
        Gateway { client: legacy::Client::builder(TokioExecutor::new()).build_http(), endpoint: endpoint.to_owned() }
    }

    /// Sends a request and buffers the whole response.
    pub async fn send(&self, method: &str, path: &str, body: String) -> Result<HttpResponse, Error> {
        self.send_with_headers(method, path, &[], body).await
    }

    pub async fn send_with_headers(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: String,
    ) -> Result<HttpResponse, Error> {
        let what = format!("{method} {path}");
        let body = Body::new(Full::new(Bytes::from(body)));
        let response = timeout(RESPONSE_TIMEOUT, self.request(method, path, headers, body)).await;
        let (head, mut frames) = response.map_err(|_| timeout_error(&what))??.into_parts();
        let mut body = Vec::new();
        // The time for a whole body depends on its size, so only a stall is an error.
        while let Some(frame) = timeout(RESPONSE_TIMEOUT, frames.frame()).await.map_err(|_| timeout_error(&what))? {
            let frame = frame.map_err(|error| request_error(&what, &error))?;
            body.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        let headers = head.headers.iter().map(|(name, value)| (name.to_string(), text(value.as_bytes()))).collect();
        Ok(HttpResponse { code: head.status.as_u16(), headers, body: text(&body) })
    }

    /// Sends the steps in order, and returns each request with its normalised response.
    pub async fn record(&self, steps: &[Step]) -> Result<Vec<String>, Error> {
        let mut state = SessionState::default();
        let mut session = Vec::new();
        for Step { method, path, body, only_first_line } in steps {
            let sent = body.replace("ADDED", &state.added).replace("LEADER", &state.leader);
            let headers = [("authorization", state.token.as_str())];
            let headers = if state.token.is_empty() { &[] } else { headers.as_slice() };
            let response = match only_first_line {
                true => self.first_line(path, headers, sent).await?,
                false => {
                    let response = self.send_with_headers(method, path, headers, sent).await?;
                    state.update(&response);
                    response.comparable()
                }
            };
            session.push(format!("{method} {path} {body}\n{response}"));
        }
        Ok(session)
    }

    async fn first_line(&self, path: &str, headers: &[(&str, &str)], body: String) -> Result<String, Error> {
        let response = self.request("POST", path, headers, Body::new(Full::new(Bytes::from(body)))).await?;
        let code = response.status();
        let replies = ResponseState::Streaming(response.into_body());
        let mut stream = Stream { path: path.to_owned(), requests: None, response: replies, buffer: Vec::new() };
        Ok(format!("{code}\n{}", stream.line().await?.unwrap_or_default()))
    }

    /// Opens a bidirectional streaming RPC.
    pub fn open(&self, path: &str) -> Stream {
        let (requests, body) = mpsc::channel::<Bytes>(REQUEST_QUEUE_SIZE);
        let body = futures::stream::unfold(body, async |mut body| {
            let chunk = body.recv().await?;
            Some((Ok(Frame::data(chunk)), body))
        });
        let (gateway, owned_path) = (self.clone(), path.to_owned());
        // Runs in a task, because the server may send its response headers only after the first request.
        let response = tokio::spawn(async move {
            let body = Body::new(StreamBody::new(body));
            Ok(gateway.request("POST", &owned_path, &[], body).await?.into_body())
        });
        Stream {
            path: path.to_owned(),
            requests: Some(requests),
            response: ResponseState::Pending(response),
            buffer: Vec::new(),
        }
    }

    async fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Body,
    ) -> Result<Response<Incoming>, Error> {
        let what = format!("{method} {path}");
        let method = Method::from_bytes(method.as_bytes()).map_err(|error| request_error(&what, &error))?;
        let mut request = Request::builder().method(method).uri(format!("http://{}{path}", self.endpoint));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(body).map_err(|error| request_error(&what, &error))?;
        self.client.request(request).await.map_err(|error| request_error(&what, &error))
    }
}

/// Values from earlier responses that later requests need.
#[derive(Default)]
struct SessionState {
    /// Id of the member that was added last.
    added: String,
    /// The election's `LeaderKey`, as JSON.
    leader: String,
    token: String,
}

impl SessionState {
    fn update(&mut self, response: &HttpResponse) {
        let reply: Value = serde_json::from_str(&response.body).unwrap_or_default();
        let text = |value: &Value| value.as_str().map(str::to_owned);
        self.added = text(&reply["member"]["ID"]).unwrap_or_else(|| self.added.clone());
        self.token = text(&reply["token"]).unwrap_or_else(|| self.token.clone());
        if reply["leader"].is_object() {
            self.leader = reply["leader"].to_string();
        }
    }
}

/// A bidirectional streaming RPC. Dropping it closes the connection.
#[derive(Debug)]
pub struct Stream {
    path: String,
    /// `None` once the request stream is closed.
    requests: Option<mpsc::Sender<Bytes>>,
    response: ResponseState,
    /// Received bytes of a line that isn't complete yet.
    buffer: Vec<u8>,
}

#[derive(Debug)]
enum ResponseState {
    Pending(JoinHandle<Result<Incoming, Error>>),
    Streaming(Incoming),
}

impl Stream {
    pub async fn send(&self, request: &str) -> Result<(), Error> {
        let gone = || Error::Unexpected { what: self.path.clone(), detail: "the request stream is closed".into() };
        let requests = self.requests.as_ref().ok_or_else(gone)?;
        requests.send(Bytes::from(request.to_owned())).await.map_err(|_| gone())
    }

    pub fn close_send(&mut self) {
        self.requests = None;
    }

    /// Returns the next reply, normalised, or `None` at the end.
    pub async fn line(&mut self) -> Result<Option<Value>, Error> {
        let what = self.path.clone();
        timeout(RESPONSE_TIMEOUT, self.next_line()).await.map_err(|_| timeout_error(&what))?
    }

    async fn next_line(&mut self) -> Result<Option<Value>, Error> {
        loop {
            if let Some(end) = self.buffer.iter().position(|&byte| byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                let value = serde_json::from_slice(&line).map_err(|error| request_error(&self.path, &error))?;
                return Ok(Some(normalise_json(value)));
            }
            let body = match &mut self.response {
                ResponseState::Streaming(body) => body,
                ResponseState::Pending(response) => {
                    let incoming = response.await.map_err(|error| request_error(&self.path, &error))??;
                    self.response = ResponseState::Streaming(incoming);
                    continue;
                }
            };
            let Some(frame) = body.frame().await else { return Ok(None) };
            let frame = frame.map_err(|error| request_error(&self.path, &error))?;
            self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let ResponseState::Pending(response) = &self.response {
            response.abort();
        }
    }
}

fn request_error(what: &str, error: &dyn std::error::Error) -> Error {
    Error::Unexpected { what: what.to_owned(), detail: error.to_string() }
}

fn timeout_error(what: &str) -> Error {
    Error::Timeout { what: what.to_owned(), waited_ms: RESPONSE_TIMEOUT.as_millis(), last: "no response".into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalisation_masks_ids_addresses_and_parser_errors() {
        let text = [
            r#"{"header":{"cluster_id":"1","revision":"7"},"ID":"10276657743932975437","TTL":"599"}"#,
            r#"{"message":"proto: bad","peerURLs":["http://127.0.0.1:4711","http://127.0.0.1:1"]}"#,
        ];
        let expected = [
            r#"{"ID":"ID","TTL":"600","header":{"cluster_id":"VARIES","revision":"7"}}"#,
            r#"{"message":"NO REQUEST","peerURLs":["ADDRESS","http://127.0.0.1:1"]}"#,
        ];
        assert_eq!(lines(&text.concat()), expected.map(|line| serde_json::from_str::<Value>(line).unwrap()));
    }

    #[test]
    fn non_json_body_is_not_normalised() {
        assert_eq!(lines("404 page not found"), [Value::from("404 page not found")]);
    }
}
