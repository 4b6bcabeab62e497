//! A small client of the Kubernetes API, with the credentials of the pod's service account.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_tls::client::{Connector, Settings};
use quorate_tls::net::dial::Dialer;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Above the size of any object that the API server stores.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set: run this in a pod, or set --api-server")]
    NoApiServer,
    #[error("cannot load the Kubernetes CA from --credentials-dir")]
    Ca(#[source] quorate_tls::Error),
    #[error("the request for {url} failed")]
    Unavailable { url: String, source: Cause },
    #[error("{url} responds with {status}: the object must exist, and the service account must have access to it")]
    Rejected { url: String, status: StatusCode },
}

/// How to reach the objects of one namespace.
#[derive(Debug, clap::Args)]
pub struct Connection {
    /// Namespace of the StatefulSet
    #[arg(long)]
    namespace: String,
    /// URL of the Kubernetes API server. By default, it comes from the pod's environment
    #[arg(long, value_name = "URL")]
    api_server: Option<String>,
    /// Directory with the service account's token and ca.crt
    #[arg(long, value_name = "DIR", default_value = "/var/run/secrets/kubernetes.io/serviceaccount")]
    credentials_dir: PathBuf,
}

/// The `scale` subresource of a StatefulSet.
#[derive(Debug, Deserialize)]
pub struct Scale {
    /// The desired number of pods.
    pub spec: Count,
    /// The number of pods that exist.
    pub status: Count,
}

impl Scale {
    /// Returns the number of pods that may run. During a scale-down, the terminating ones may have the only data.
    pub fn pods(&self) -> usize {
        self.spec.replicas.max(self.status.replicas)
    }
}

#[derive(Debug, Deserialize)]
pub struct Count {
    /// Kubernetes omits a zero.
    #[serde(default)]
    pub replicas: usize,
}

/// The annotations of any object, and the data of a ConfigMap or a Secret.
#[derive(Deserialize)]
pub struct Object {
    metadata: Metadata,
    #[serde(default)]
    pub data: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Metadata {
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

impl Object {
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.get(key).map(String::as_str)
    }
}

/// The client. A `path` names an object of the core API group within the namespace, such as `secrets/db-etcd`.
pub struct Kubernetes {
    pub namespace: String,
    server: String,
    token_file: PathBuf,
    client: Client<Dialer, Full<Bytes>>,
}

impl Kubernetes {
    pub fn new(connection: Connection) -> Result<Self, Error> {
        let Connection { namespace, api_server, credentials_dir } = connection;
        let server = api_server.or_else(in_cluster_url).ok_or(Error::NoApiServer)?;
        let tls = Settings { ca_file: Some(credentials_dir.join("ca.crt")), ..Settings::default() };
        let dial = Dialer::new(Connector::new(tls).map_err(Error::Ca)?);
        // No pooling: a connection to an API server that has failed would time out every later request.
        let client = Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(dial);
        Ok(Self { namespace, server, token_file: credentials_dir.join("token"), client })
    }

    pub async fn scale(&self, stateful_set: &str) -> Result<Scale, Error> {
        let url =
            format!("{}/apis/apps/v1/namespaces/{}/statefulsets/{stateful_set}/scale", self.server, self.namespace);
        self.request(url, None).await
    }

    pub async fn get(&self, path: &str) -> Result<Object, Error> {
        self.request(self.url(path), None).await
    }

    /// Like [`Self::get`], but returns `None` if the object doesn't exist.
    pub async fn find(&self, path: &str) -> Result<Option<Object>, Error> {
        match self.get(path).await {
            Err(Error::Rejected { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Adds the fields of `patch` to an existing object.
    pub async fn merge(&self, path: &str, patch: &Value) -> Result<(), Error> {
        self.request(self.url(path), Some(("application/merge-patch+json", patch))).await.map(|IgnoredAny| ())
    }

    /// Creates an object by server-side apply. Unlike a POST, that needs only a permission for this one name.
    pub async fn apply(&self, path: &str, manager: &str, object: &Value) -> Result<(), Error> {
        let url = format!("{}?fieldManager={manager}", self.url(path));
        self.request(url, Some(("application/apply-patch+yaml", object))).await.map(|IgnoredAny| ())
    }

    fn url(&self, path: &str) -> String {
        format!("{}/api/v1/namespaces/{}/{path}", self.server, self.namespace)
    }

    /// Sends a GET, or a PATCH with this content type and body.
    async fn request<T: DeserializeOwned>(&self, url: String, patch: Option<(&str, &Value)>) -> Result<T, Error> {
        let unavailable = |source: Cause| Error::Unavailable { url: url.clone(), source };
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.send(&url, patch)).await;
        let response = response.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(unavailable)?;
        match response.status() {
            status if status.is_success() => {
                serde_json::from_slice(response.body()).map_err(|error| unavailable(error.into()))
            }
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) => {
                Err(Error::Rejected { url, status })
            }
            status => Err(unavailable(status.to_string().into())),
        }
    }

    async fn send(&self, url: &str, patch: Option<(&str, &Value)>) -> Result<Response<Bytes>, Cause> {
        // The kubelet rotates the token.
        let token = tokio::fs::read_to_string(&self.token_file)
            .await
            .map_err(|error| format!("{}: {error}", self.token_file.display()))?;
        let request = Request::get(url).header(header::AUTHORIZATION, format!("Bearer {}", token.trim()));
        let request = match patch {
            Some((content_type, body)) => {
                request.method(Method::PATCH).header(header::CONTENT_TYPE, content_type).body(body.to_string().into())
            }
            None => request.body(Full::default()),
        };
        let (head, body) = self.client.request(request?).await?.into_parts();
        Ok(Response::from_parts(head, Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes()))
    }
}

fn in_cluster_url() -> Option<String> {
    let (host, port) = (std::env::var("KUBERNETES_SERVICE_HOST").ok()?, std::env::var("KUBERNETES_SERVICE_PORT").ok()?);
    Some(if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") })
}
