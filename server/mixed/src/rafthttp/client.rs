//! Requests to one peer. None is ever repeated, because a proposal must not be appended twice.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_consensus::CLUSTER_ID_HEADER;
use quorate_consensus::transport::DEFAULT_PEER_PORT;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Resolution;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::local::{self, FINALIZED_HEADER, Local, TO_HEADER, hex, set_header};
use super::{Error, Event, routes};

pub const IDLE_CONNECTIONS_MAX: usize = 64;
/// Applies to all responses but streams.
pub const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub struct Client {
    local: Arc<Local>,
    peer_id: u64,
    /// In the order in which they are tried.
    urls: Mutex<Vec<String>>,
    /// With the time of their last use.
    idle: Mutex<Vec<(Connection, Instant)>>,
}

/// Closes when it is dropped, even during a response.
pub struct Connection {
    url: String,
    address: Address,
    requests: SendRequest<Body>,
    _task: AbortOnDropHandle<hyper::Result<()>>,
}

impl Client {
    pub fn new(local: Arc<Local>, peer_id: u64, urls: &[String]) -> Self {
        Self { local, peer_id, urls: Mutex::new(urls.to_vec()), idle: Mutex::default() }
    }

    pub fn set_urls(&self, urls: &[String]) {
        let mut known = self.urls.lock();
        if known.len() != urls.len() || !urls.iter().all(|url| known.contains(url)) {
            *known = urls.to_vec();
            self.idle.lock().clear();
        }
    }

    pub fn set_urls_if_none(&self, urls: &[String]) {
        let mut known = self.urls.lock();
        if known.is_empty() {
            *known = urls.to_vec();
        }
    }

    /// Sends a request on an idle or new connection, and returns the body of a successful response.
    pub async fn call(&self, request: Request<Body>) -> Result<Bytes, Error> {
        let mut connection = match self.take_idle() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let exchange = self.exchange(&mut connection, request);
        let outcome = timeout(self.local.options.timing.inactivity, exchange).await.unwrap_or(Err(Error::Timeout));
        match &outcome {
            Ok((_, true)) => self.keep(connection),
            Ok((_, false)) | Err(Error::Status { .. }) => {}
            Err(_) => self.discard(connection),
        }
        outcome.map(|(body, _)| body)
    }

    /// Tries all URLs. Reports the first one's error, because the others are fallbacks.
    pub async fn connect(&self) -> Result<Connection, Error> {
        let (urls, mut failure) = (self.urls.lock().clone(), None);
        for url in urls {
            match self.connect_to(&url).await {
                Ok(connection) => return Ok(connection),
                Err(source) => {
                    self.demote(&url);
                    failure.get_or_insert(Error::Connect { url, source });
                }
            }
        }
        Err(failure.unwrap_or(Error::NoUrl))
    }

    /// Returns whether the peer responds on a new connection. It verifies our certificate only after we have connected.
    pub async fn accepts_connections(&self) -> bool {
        let response = async {
            let mut connection = self.connect().await?;
            timeout(self.local.options.timing.inactivity, self.send(&mut connection, probe())).await?
        };
        matches!(response.await, Ok(_) | Err(Error::Status { .. } | Error::Finalized | Error::Native))
    }

    /// Fails unless the peer responds to a probe in time. Leaves `connection` ready for the next request.
    pub async fn check_serving(&self, connection: &mut Connection) -> Result<(), Error> {
        // etcd first looks up our SANs, one at a time.
        match timeout(self.local.options.timing.inactivity, self.exchange(connection, probe())).await? {
            Ok((_, true)) => return Ok(()),
            // A proxy may close each connection after one response, or forward no probes.
            Ok((_, false)) | Err(Error::Native | Error::Status { .. }) => {}
            Err(error) => return Err(error),
        }
        *connection = self.connect().await?;
        Ok(())
    }

    /// Returns the body of a successful response, and whether the connection is still open.
    async fn exchange(&self, connection: &mut Connection, request: Request<Body>) -> Result<(Bytes, bool), Error> {
        let response = self.send(connection, request).await?;
        let body = to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await?;
        Ok((body, connection.requests.ready().await.is_ok()))
    }

    async fn connect_to(&self, url: &str) -> io::Result<Connection> {
        let options = &self.local.options;
        let address = Address::parse(url, false)?.with_default_port(DEFAULT_PEER_PORT);
        let dial = options.dial.clone().with_resolution(Resolution::LastKnown);
        let stream = dial.connect_within(&address, options.timing.connect).await?;
        let (requests, driver) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        Ok(Connection { url: url.to_owned(), address, requests, _task: AbortOnDropHandle::new(tokio::spawn(driver)) })
    }

    /// Returns a successful response. It has no timeout.
    pub async fn send(&self, connection: &mut Connection, mut request: Request<Body>) -> Result<Response<Body>, Error> {
        let host = connection.address.uri().authority().map_or("", |authority| authority.as_str());
        set_header(request.headers_mut(), "host", host);
        set_header(request.headers_mut(), TO_HEADER, &hex(self.peer_id));
        self.local.add_headers(request.headers_mut());
        let is_raft = request.uri().path().starts_with("/raft");
        let response = connection.requests.send_request(request).await?.map(Body::new);
        let (status, headers) = (response.status(), response.headers());
        if status.is_success() {
            return Ok(response);
        }
        if self.local.is_own_cluster(headers) {
            if let Ok(entry) = local::header(headers, FINALIZED_HEADER).parse() {
                self.local.report(Event::Finalized(entry)).await;
                return Err(Error::Finalized);
            }
            // Only a stream's 410 proves a removal. etcd also responds 403 to a message for a former member at its
            // address, and to one that is forwarded for a removed member.
            if status == StatusCode::GONE {
                self.local.report(Event::Removed).await;
            }
        }
        // etcd's 404 for a sender that it doesn't know yet has the header.
        if is_raft && status == StatusCode::NOT_FOUND && !headers.contains_key(CLUSTER_ID_HEADER) {
            return Err(Error::Native);
        }
        let body = to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await?;
        Err(Error::Status { status, body: String::from_utf8_lossy(&body).trim_end().to_owned() })
    }

    /// Closes a failed connection, and the idle ones, which would probably fail too.
    pub fn discard(&self, connection: Connection) {
        self.demote(&connection.url);
        self.idle.lock().clear();
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        // Probes keep only the last connection alive. A NAT may have dropped the others silently.
        idle.retain(|(idle, since)| {
            idle.requests.is_ready() && since.elapsed() < 2 * self.local.options.timing.keepalive
        });
        idle.pop().map(|(connection, _)| connection)
    }

    fn keep(&self, connection: Connection) {
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((connection, Instant::now()));
        }
    }

    /// Moves a URL to the end of the list.
    fn demote(&self, failed: &str) {
        self.urls.lock().sort_by_key(|url| url == failed);
    }
}

pub fn post(path: &str, message: &impl prost::Message) -> Result<Request<Body>, Error> {
    Ok(Request::post(path).header(header::CONTENT_TYPE, "application/protobuf").body(message.encode_to_vec().into())?)
}

pub fn probe() -> Request<Body> {
    let mut request = Request::default();
    *request.uri_mut() = http::Uri::from_static(routes::PROBING_PATH);
    request
}
