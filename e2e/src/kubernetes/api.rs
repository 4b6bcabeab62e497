//! Plain HTTP calls to the API server of the test Kubernetes cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::UnixStream;

use super::sandbox::Sandbox;
use crate::Error;
use crate::binaries::tool;
use crate::process::Process;
use crate::wait::{self, Check};

/// Timeout for a call. It includes the time that the datastore may need to elect a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The Kubernetes API, reached through a Unix socket. Its path is the same in every network namespace.
#[derive(Clone, Debug)]
pub struct Api {
    socket: PathBuf,
}

impl Api {
    /// Starts `kubectl proxy`, which adds TLS and the kubeconfig's credentials to the calls.
    pub(super) fn start(
        sandbox: &Sandbox,
        kubeconfig: &Path,
        dir: &Path,
        logs: &Path,
    ) -> Result<(Process, Api), Error> {
        let socket = dir.join("api.sock");
        let mut command = sandbox.command(tool("kubectl")?);
        command.arg("--kubeconfig").arg(kubeconfig);
        command.arg("proxy").arg(format!("--unix-socket={}", socket.display()));
        let proxy = Process::start("kubectl proxy", command, &logs.join("kubectl-proxy.log"))?;
        Ok((proxy, Api { socket }))
    }

    /// Sends a request and returns the status code and body. A body that isn't JSON is returned as a string.
    pub async fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<(u16, Value), Error> {
        let what = format!("{method} {path}");
        let timeout_error = || Error::Timeout {
            what: what.clone(),
            waited_ms: REQUEST_TIMEOUT.as_millis(),
            last: "no response".into(),
        };
        tokio::time::timeout(REQUEST_TIMEOUT, self.exchange(method, path, body, &what))
            .await
            .map_err(|_| timeout_error())?
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        what: &str,
    ) -> Result<(u16, Value), Error> {
        let failed = |error: hyper::Error| Error::Unexpected { what: what.to_owned(), detail: format!("{error:?}") };
        let stream = UnixStream::connect(&self.socket).await.map_err(Error::io(what))?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
        let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let bytes = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "localhost")
            .header("content-type", kind)
            .body(Full::new(bytes))
            .map_err(|error| Error::Unexpected { what: what.to_owned(), detail: error.to_string() })?;
        let round_trip = async {
            let response = sender.send_request(request).await.map_err(failed)?;
            let code = response.status().as_u16();
            let bytes = response.into_body().collect().await.map_err(failed)?.to_bytes();
            let text = || Value::String(String::from_utf8_lossy(&bytes).into_owned());
            Ok((code, serde_json::from_slice(&bytes).unwrap_or_else(|_| text())))
        };
        tokio::pin!(round_trip);
        tokio::select! {
            response = &mut round_trip => response,
            // If the connection closed without an error, the response has arrived.
            ended = connection => match ended {
                Ok(()) => round_trip.await,
                Err(error) => Err(failed(error)),
            },
        }
    }

    /// Sends a request that must succeed.
    pub async fn expect(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, Error> {
        let what = format!("{method} {path}");
        match self.call(method, path, body).await? {
            (200..300, response) => Ok(response),
            (code, response) => Err(Error::Unexpected { what, detail: format!("{code} {response}") }),
        }
    }

    /// Reads an object or list until `predicate` returns true, for at most `timeout`.
    pub async fn until(
        &self,
        what: &str,
        timeout: Duration,
        path: &str,
        predicate: impl Fn(&Value) -> bool,
    ) -> Result<Value, Error> {
        self.until_while(what, timeout, path, predicate, || Ok(())).await
    }

    /// Like [`Api::until`], but fails as soon as `check_running` does.
    pub(super) async fn until_while(
        &self,
        what: &str,
        timeout: Duration,
        path: &str,
        predicate: impl Fn(&Value) -> bool,
        mut check_running: impl FnMut() -> Result<(), Error>,
    ) -> Result<Value, Error> {
        let mut cached: Option<String> = None;
        wait::slowly_until(what, timeout, async || {
            check_running()?;
            Ok(match self.call(Method::GET, cached.take().as_deref().unwrap_or(path), None).await {
                Ok((200, object)) if predicate(&object) => Check::Ready(object),
                Ok((code, response)) => {
                    cached = cached_path(path, &response);
                    Check::Pending(format!("{code} {response}"))
                }
                Err(error) => Check::Pending(format!("{error:?}")),
            })
        })
        .await
    }
}

/// Returns the path of a namespaced object or list, such as `etcdclusters/sample` or `pods`.
pub fn object_path(namespace: &str, object: &str) -> String {
    let group = match object.split(['/', '?']).next().unwrap_or_default() {
        plural if plural.starts_with("etcd") => "apis/quorate.io/v1alpha1",
        "deployments" => "apis/apps/v1",
        "endpointslices" => "apis/discovery.k8s.io/v1",
        "jobs" => "apis/batch/v1",
        "poddisruptionbudgets" => "apis/policy/v1",
        _ => "api/v1",
    };
    format!("/{group}/namespaces/{namespace}/{object}")
}

/// Returns the path that reads `object`, or a later version of it, from the API server's cache. Returns `None` for a
/// list, which comes from the cache anyway.
fn cached_path(path: &str, object: &Value) -> Option<String> {
    let version = object["metadata"]["resourceVersion"].as_str()?;
    object.get("items").is_none().then(|| format!("{path}?resourceVersion={version}"))
}

/// Returns whether a condition in the object's status is true.
pub fn is_true(object: &Value, condition: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|one| one["type"] == condition && one["status"] == "True")
}
