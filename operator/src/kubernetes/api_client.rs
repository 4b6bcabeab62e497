//! Connections to the API server.

use std::time::Duration;

use hyper::Request;
use hyper::header::{HeaderValue, USER_AGENT};
use kube::client::{Body, ClientBuilder};
use kube::{Client, Config};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tower::util::MapRequestLayer;

/// Read timeout for requests. Without it, a host or network failure would hang them forever. Admission webhooks may
/// take 30 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// Read timeout for watches. The API server closes each watch after 290 s.
const WATCH_TIMEOUT: Duration = Duration::from_secs(320);
/// The User-Agent. Without it, `metadata.managedFields` shows the manager `unknown`.
const AGENT: &str = concat!("quorate-operator/", env!("CARGO_PKG_VERSION"));

/// Counters of requests, by their HTTP method.
pub type RequestCounters = Family<[(&'static str, String); 1], Counter>;

#[derive(Clone)]
pub struct Clients {
    pub requests: Client,
    pub watches: Client,
}

impl Clients {
    pub async fn connect(counters: &RequestCounters) -> kube::Result<Self> {
        let config = Config::infer().await.map_err(kube::Error::InferConfig)?;
        Ok(Self {
            requests: build_client(&config, REQUEST_TIMEOUT, counters)?,
            watches: build_client(&config, WATCH_TIMEOUT, counters)?,
        })
    }
}

/// Builds a client with a read timeout and request metrics.
fn build_client(config: &Config, read_timeout: Duration, counters: &RequestCounters) -> kube::Result<Client> {
    let mut config = config.clone();
    config.read_timeout = Some(read_timeout);
    // Otherwise a pooled connection's idle time would count towards the timeout.
    config.reset_reader_on_write = true;
    config.headers.push((USER_AGENT, HeaderValue::from_static(AGENT)));
    let counters = counters.clone();
    let count = MapRequestLayer::new(move |request: Request<Body>| {
        counters.get_or_create(&[("method", request.method().to_string())]).inc();
        request
    });
    Ok(ClientBuilder::try_from(config)?.with_layer(&count).build())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Kubernetes derives the field manager's name from the User-Agent.
    #[tokio::test]
    async fn requests_carry_user_agent_and_are_counted() {
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut config = Config::new(format!("http://{}", server.local_addr().unwrap()).parse().unwrap());
        config.root_cert = Some(Vec::new());
        let counters = RequestCounters::default();
        let client = build_client(&config, REQUEST_TIMEOUT, &counters).unwrap();
        let request = async {
            let (mut connection, _) = server.accept().await.unwrap();
            let mut request = vec![0; 4096];
            let length = connection.read(&mut request).await.unwrap();
            connection.write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            String::from_utf8_lossy(&request[..length]).to_lowercase()
        };
        let (_, request) = tokio::join!(client.apiserver_version(), request);
        assert!(request.contains("user-agent: quorate-operator/"), "{request}");
        assert_eq!(counters.get_or_create(&[("method", "GET".to_owned())]).get(), 1);
    }

    #[tokio::test]
    async fn request_to_unresponsive_api_server_times_out() {
        // The kernel accepts connections, but nothing responds.
        let unresponsive = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut config = Config::new(format!("http://{}", unresponsive.local_addr().unwrap()).parse().unwrap());
        config.root_cert = Some(Vec::new());
        let client = build_client(&config, Duration::from_millis(100), &RequestCounters::default()).unwrap();
        let result = tokio::time::timeout(Duration::from_secs(30), client.apiserver_version()).await;
        assert!(result.unwrap().is_err());
    }
}
