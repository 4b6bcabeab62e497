//! HTTP client for the PITR recorder and the migration mirror.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::{Method, Request};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::runtime::reflector::Store;
use serde::Deserialize;

use super::pod;
use crate::crd::schedule::Gap;
use crate::desired::backup::deployment::STATUS_PORT;

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than the mirror's own cut-over timeout of 10 s.
const CUT_OVER_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// The PITR recorder's response to `GET /status`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RecorderReport {
    pub revision: i64,
    pub recorded_to: Option<RecordedPoint>,
    pub lag_revisions: i64,
    pub gap: Option<Gap>,
    pub trouble: Option<String>,
    pub access_trouble: Option<String>,
    pub no_backup_at: Option<jiff::Timestamp>,
    /// Whether changes are being recorded. If so, any `trouble` concerns only the backup.
    pub ready: bool,
}

/// The last revision that the recorder has uploaded, and its time.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct RecordedPoint {
    pub revision: i64,
    pub time: Option<jiff::Timestamp>,
}

/// The migration mirror's response to `GET /status`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorReport {
    /// One of `Waiting`, `Copying`, `Following`, `Cut` and `Diverged`.
    pub phase: String,
    pub lag_revisions: i64,
    pub cut: Option<CutOverResult>,
    pub trouble: Option<String>,
}

/// Result of a cut-over: both clusters have the same data at this revision.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct CutOverResult {
    pub revision: i64,
    /// Hash of the data at `revision`. `None` if it is no longer available, because the migration mirror has restarted
    /// since the cut-over and the target cluster was compacted.
    pub hash: Option<i64>,
    /// How the auth setting, quotas and user limits of the two clusters differ.
    pub warning: Option<String>,
}

/// Response of a mirror that refuses to cut over.
#[derive(Deserialize)]
struct ErrorResponse {
    message: String,
}

/// Returns the Deployment pods whose label `key` has the value `name`, including those that are still terminating.
pub fn find_pods(store: &Store<Pod>, namespace: &str, key: &str, name: &str) -> Vec<Arc<Pod>> {
    let is_match = |pod: &Arc<Pod>| {
        pod.namespace().as_deref() == Some(namespace)
            && pod.labels().get(key).is_some_and(|value| value == name)
            && pod.owner_references().iter().any(|owner| owner.kind == "ReplicaSet")
            && !pod::has_terminated(pod)
    };
    store.state().into_iter().filter(is_match).collect()
}

/// Returns the newest of [`find_pods`] that isn't terminating.
pub fn find_pod(store: &Store<Pod>, namespace: &str, key: &str, name: &str) -> Option<Pod> {
    let live = find_pods(store, namespace, key, name).into_iter().filter(|pod| !pod::is_terminating(pod));
    live.max_by_key(|pod| pod.creation_timestamp()).map(Arc::unwrap_or_clone)
}

pub async fn status<T: for<'a> Deserialize<'a>>(pod: &Pod) -> Result<T, String> {
    let (_, body) = call(pod, Method::GET, "/status", None, STATUS_TIMEOUT).await?;
    serde_json::from_slice(&body).map_err(|error| format!("its status can't be read: {error}"))
}

/// Requests the cut-over: the mirror copies the remaining writes, so that this cluster can take over. Fails with the
/// mirror's reason if it refuses.
pub async fn cut_over(pod: &Pod, token: &str) -> Result<CutOverResult, String> {
    let (code, body) = call(pod, Method::POST, "/cut-over", Some(token), CUT_OVER_TIMEOUT).await?;
    if code != 200 {
        let message = serde_json::from_slice::<ErrorResponse>(&body).map(|refused| refused.message);
        return Err(message.unwrap_or_else(|_| String::from_utf8_lossy(&body).into_owned()));
    }
    serde_json::from_slice(&body).map_err(|error| format!("its response can't be read: {error}"))
}

async fn call(
    pod: &Pod,
    method: Method,
    path: &str,
    token: Option<&str>,
    timeout: Duration,
) -> Result<(u16, Bytes), String> {
    let name = pod.name_any();
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.clone());
    let address = address.ok_or_else(|| format!("{name} has no address yet"))?;
    let host = if address.contains(':') { format!("[{address}]") } else { address };
    let mut request = Request::builder().method(method).uri(format!("http://{host}:{STATUS_PORT}{path}"));
    if let Some(token) = token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let request = request.body(Full::<Bytes>::default()).map_err(|error| error.to_string())?;
    let exchange = async {
        let client = Client::builder(TokioExecutor::new()).build_http::<Full<Bytes>>();
        let response = client.request(request).await.map_err(|error| format!("{name} can't be reached: {error}"))?;
        let code = response.status().as_u16();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| format!("the response of {name} can't be read: {error}"))?;
        Ok((code, body.to_bytes()))
    };
    tokio::time::timeout(timeout, exchange).await.map_err(|_| format!("{name} doesn't respond"))?
}
