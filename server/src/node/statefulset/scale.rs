//! Reads the StatefulSet's `scale` subresource, the only Kubernetes API that a member uses.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_tls::client::{Connector, Settings};
use quorate_tls::net::dial::Dialer;
use serde::Deserialize;

use super::Arguments;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RESPONSE_BYTES: usize = 1 << 16;

type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set: run this in a pod, or set --api-server")]
    NoApiServer,
    #[error("cannot load the Kubernetes CA from --credentials-dir")]
    Ca(#[source] quorate_tls::Error),
    #[error("cannot read the replica count from {url}")]
    Unavailable { url: String, source: Cause },
    #[error(
        "{url} responds with {status}: the StatefulSet must exist, and the service account must be allowed to get its scale"
    )]
    Rejected { url: String, status: StatusCode },
}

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

pub struct ScaleClient {
    url: String,
    token_file: PathBuf,
    client: Client<Dialer, Empty<Bytes>>,
}

impl ScaleClient {
    pub fn new(arguments: &Arguments) -> Result<Self, Error> {
        let Arguments { name, namespace, api_server, credentials_dir, .. } = arguments;
        let server = api_server.clone().or_else(in_cluster_url).ok_or(Error::NoApiServer)?;
        let tls = Settings { ca_file: Some(credentials_dir.join("ca.crt")), ..Settings::default() };
        let dial = Dialer::new(Connector::new(tls).map_err(Error::Ca)?);
        Ok(Self {
            url: format!("{server}/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}/scale"),
            token_file: credentials_dir.join("token"),
            // No pooling: a connection to an API server that has failed would time out every later request.
            client: Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(dial),
        })
    }

    pub async fn get(&self) -> Result<Scale, Error> {
        let unavailable = |source: Cause| Error::Unavailable { url: self.url.clone(), source };
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.send()).await;
        let response = response.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(unavailable)?;
        match response.status() {
            StatusCode::OK => serde_json::from_slice(response.body()).map_err(|error| unavailable(error.into())),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) => {
                Err(Error::Rejected { url: self.url.clone(), status })
            }
            status => Err(unavailable(status.to_string().into())),
        }
    }

    async fn send(&self) -> Result<Response<Bytes>, Cause> {
        // The kubelet rotates the token.
        let token = tokio::fs::read_to_string(&self.token_file)
            .await
            .map_err(|error| format!("{}: {error}", self.token_file.display()))?;
        let request = Request::get(&self.url).header(header::AUTHORIZATION, format!("Bearer {}", token.trim()));
        let (head, body) = self.client.request(request.body(Empty::new())?).await?.into_parts();
        Ok(Response::from_parts(head, Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes()))
    }
}

fn in_cluster_url() -> Option<String> {
    let (host, port) = (std::env::var("KUBERNETES_SERVICE_HOST").ok()?, std::env::var("KUBERNETES_SERVICE_PORT").ok()?);
    Some(if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") })
}
