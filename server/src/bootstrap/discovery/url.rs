//! v2 discovery (`--discovery`): the initial members find each other through a discovery URL.
//!
//! A member checks that the cluster isn't full, registers its ID, and waits until the cluster size is reached. The
//! service isn't trusted: responses have size limits and timeouts, and an invalid one aborts startup.

use std::time::Duration;

use http::{Method, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_config::DiscoveryV2;
use quorate_tls::client::{Connector, Settings, key_pair};
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;

use super::DiscoveryBackoff;
use super::protocol::{EXISTS, Failure, NOT_FOUND, Node, RegistrationState, Reply, evaluate};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Timeout of the long poll for the next registration, after which the list is read again.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(300);
/// Delay before reading the list again after an interrupted long poll.
const LONG_POLL_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_REDIRECTS: usize = 10;
/// Header with the service's index at the time of its response. Changes after the response have higher indexes.
const INDEX_HEADER: &str = "x-etcd-index";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "discovery: size key not found: {0}/_config/size doesn't exist; create a new URL with the discovery service, \
         and use it unchanged as --discovery of all members"
    )]
    SizeNotFound(String),
    #[error("discovery: size key is bad: {url}/_config/size is {value:?}, but must be a number above 0")]
    SizeBad { url: String, value: String },
    #[error("discovery: bad discovery endpoint: {url} doesn't speak the v2 discovery protocol: {reason}")]
    BadEndpoint { url: String, reason: String },
    #[error("discovery: {url} refused the request: {reason}")]
    Refused { url: String, reason: String },
    #[error("discovery: found duplicate id: another member has registered at {key} with {found:?}")]
    DuplicateId { key: String, found: String },
    #[error("discovery: found duplicate name: two members of {url} are called {name:?}; --name must differ")]
    DuplicateName { url: String, name: String },
    #[error("discovery: cluster is full: {size} members have registered at {url} before this one")]
    Full { url: String, size: usize, members: Vec<String> },
    #[error("discovery: certificates of --discovery-cert, --discovery-key or --discovery-cacert can't be used")]
    Tls(#[from] quorate_tls::Error),
    #[error("discovery: --discovery-cert and --discovery-key must both be given, or neither")]
    IncompleteKeyPair,
    /// A transient failure, which is retried.
    #[error("discovery: {url}: {reason}")]
    Unavailable { url: String, reason: String },
}

/// Registers this member and waits for the others. Returns the members in `--initial-cluster` format. `own` is
/// `name=url` of this member.
pub async fn join(discovery: &DiscoveryV2, member_id: u64, own: &str) -> Result<String, Error> {
    let service = Service::new(discovery)?;
    let id = format!("{member_id:x}");
    let mut backoff = DiscoveryBackoff::default();
    loop {
        match service.join(&id, own).await {
            Err(error @ Error::Unavailable { .. }) => tracing::warn!(%error, "the discovery service failed"),
            decided => return decided,
        }
        backoff.wait().await;
    }
}

struct Service<'a> {
    url: &'a str,
    client: Client<Dialer, Full<Bytes>>,
}

/// The registrations and the cluster size, as of `index`.
struct Listing {
    nodes: Vec<Node>,
    size: usize,
    index: u64,
}

impl<'a> Service<'a> {
    fn new(discovery: &'a DiscoveryV2) -> Result<Self, Error> {
        let pair = key_pair(discovery.cert.as_deref(), discovery.key.as_deref(), Error::IncompleteKeyPair)?;
        let dial = match discovery.url.starts_with("https://") {
            true => Dialer::new(Connector::new(Settings {
                pair,
                ca_file: discovery.cacert.clone(),
                skip_verification: discovery.insecure_skip_tls_verify,
                ..Settings::default()
            })?),
            false => Dialer::default(),
        };
        let proxy = discovery.proxy.as_ref().and_then(|proxy| Address::parse(proxy, false).ok());
        let client = Client::builder(TokioExecutor::new()).build(dial.with_proxy(proxy));
        Ok(Self { url: &discovery.url, client })
    }

    async fn join(&self, id: &str, own: &str) -> Result<String, Error> {
        // Fail before registering if the cluster is already full.
        let listing = self.fetch().await?;
        self.initial_cluster(listing.nodes, listing.size, id)?;
        self.register(id, own).await?;
        tracing::info!(id, value = own, url = self.url, "registered with the discovery service");
        loop {
            let listing = self.fetch().await?;
            match self.initial_cluster(listing.nodes, listing.size, id)? {
                Some(list) => return Ok(list),
                None => self.wait_for_more(listing.index + 1).await,
            }
        }
    }

    /// Returns the list of members if it is complete, and `None` if more are needed. Returns an error if it is complete
    /// without this member.
    fn initial_cluster(&self, nodes: Vec<Node>, size: usize, id: &str) -> Result<Option<String>, Error> {
        match evaluate(nodes, size, id) {
            RegistrationState::Complete(list) => Ok(Some(list)),
            RegistrationState::Waiting(found) => {
                tracing::info!(found, size, "waiting for other members to register");
                Ok(None)
            }
            RegistrationState::Full(members) => Err(Error::Full { url: self.url.to_owned(), size, members }),
            RegistrationState::DuplicateName(name) => Err(Error::DuplicateName { url: self.url.to_owned(), name }),
        }
    }

    async fn fetch(&self) -> Result<Listing, Error> {
        let size = match self.call(Method::GET, "/_config/size", None).await? {
            (Ok(reply), _) => reply.node.value,
            (Err(failure), _) if failure.error_code == NOT_FOUND => {
                return Err(Error::SizeNotFound(self.url.to_owned()));
            }
            (Err(failure), _) => return Err(self.refused(failure)),
        };
        let size = match size.parse() {
            Ok(size) if size > 0 => size,
            _ => return Err(Error::SizeBad { url: self.url.to_owned(), value: size }),
        };
        match self.call(Method::GET, "", None).await? {
            (Ok(reply), index) => Ok(Listing { nodes: reply.node.nodes, size, index }),
            (Err(failure), _) => Err(self.refused(failure)),
        }
    }

    async fn register(&self, id: &str, own: &str) -> Result<(), Error> {
        let form = form_urlencoded::Serializer::new(String::new()).append_pair("value", own).finish();
        match self.call(Method::PUT, &format!("/{id}?prevExist=false"), Some(form)).await?.0 {
            Ok(_) => Ok(()),
            Err(failure) if failure.error_code == EXISTS => {
                match self.call(Method::GET, &format!("/{id}"), None).await?.0 {
                    // This member registered before, and was then interrupted.
                    Ok(reply) if reply.node.value == own => Ok(()),
                    Ok(reply) => Err(Error::DuplicateId { key: format!("{}/{id}", self.url), found: reply.node.value }),
                    Err(failure) => Err(self.refused(failure)),
                }
            }
            Err(failure) => Err(self.refused(failure)),
        }
    }

    /// Waits until something changes below the URL.
    async fn wait_for_more(&self, index: u64) {
        let path = format!("?wait=true&waitIndex={index}&recursive=true");
        // Whatever the result, the caller reads the list again, which also detects an outage. Errors are ignored here,
        // because proxies may interrupt long polls.
        if let Ok(Err(Error::Unavailable { .. })) =
            tokio::time::timeout(LONG_POLL_TIMEOUT, self.call(Method::GET, &path, None)).await
        {
            tokio::time::sleep(LONG_POLL_RETRY_DELAY).await;
        }
    }

    fn refused(&self, failure: Failure) -> Error {
        let reason = format!("{} ({}, {})", failure.message, failure.error_code, failure.cause);
        Error::Refused { url: self.url.to_owned(), reason }
    }

    fn unavailable(&self, reason: impl ToString) -> Error {
        Error::Unavailable { url: self.url.to_owned(), reason: reason.to_string() }
    }

    fn bad_endpoint(&self, reason: String) -> Error {
        Error::BadEndpoint { url: self.url.to_owned(), reason }
    }

    /// Sends a request. Returns the reply or the v2 error, with the value of `X-Etcd-Index`.
    async fn call(
        &self,
        method: Method,
        path: &str,
        form: Option<String>,
    ) -> Result<(Result<Reply, Failure>, u64), Error> {
        let response = self.send(method, path, form).await?;
        let status = response.status();
        let index = response
            .headers()
            .get(INDEX_HEADER)
            .and_then(|index| index.to_str().ok()?.parse().ok())
            .unwrap_or_default();
        let is_long_poll = path.contains("wait=true");
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect();
        let body = if is_long_poll { Ok(body.await) } else { tokio::time::timeout(RESPONSE_TIMEOUT, body).await };
        let body = match body {
            Ok(Ok(body)) => body.to_bytes(),
            Ok(Err(error)) if error.is::<http_body_util::LengthLimitError>() => {
                return Err(self.bad_endpoint(format!("a response is longer than {MAX_RESPONSE_BYTES} bytes")));
            }
            Ok(Err(error)) => return Err(self.unavailable(error)),
            Err(_) => return Err(self.unavailable("timed out reading the response")),
        };
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err(self.unavailable(format!("{status}: {}", excerpt(&body))));
        }
        if status.is_success() {
            let reply = serde_json::from_slice(&body);
            let reply = reply.map_err(|error| self.bad_endpoint(format!("{error} in {}", excerpt(&body))))?;
            return Ok((Ok(reply), index));
        }
        match serde_json::from_slice(&body) {
            Ok(failure) => Ok((Err(failure), index)),
            Err(_) => Err(self.bad_endpoint(format!("{status}: {}", excerpt(&body)))),
        }
    }

    /// Sends a request and follows redirections.
    async fn send(&self, method: Method, path: &str, form: Option<String>) -> Result<Response<Incoming>, Error> {
        let mut target = format!("{}{path}", self.url);
        for _ in 0..=MAX_REDIRECTS {
            let uri: Uri = target.parse().map_err(|_| self.bad_endpoint(format!("{target:?} is not a valid URL")))?;
            let request = Request::builder()
                .method(method.clone())
                .uri(uri.clone())
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(Full::new(Bytes::from(form.clone().unwrap_or_default())))
                .map_err(|error| self.bad_endpoint(error.to_string()))?;
            // On a long poll, etcd sends the response headers immediately, but other servers wait for the event.
            let timeout = if path.contains("wait=true") { LONG_POLL_TIMEOUT } else { RESPONSE_TIMEOUT };
            let response = match tokio::time::timeout(timeout, self.client.request(request)).await {
                Ok(Ok(response)) => response,
                Ok(Err(error)) => return Err(self.unavailable(quorate_format::error_chain(&error))),
                Err(_) => return Err(self.unavailable(format!("no response within {timeout:?}"))),
            };
            if !response.status().is_redirection() {
                return Ok(response);
            }
            let location = response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
            let Some(location) = location else {
                return Err(self.bad_endpoint("a redirection without a target".to_owned()));
            };
            target = match location.starts_with('/') {
                true => format!(
                    "{}://{}{location}",
                    uri.scheme_str().unwrap_or("http"),
                    uri.authority().map(ToString::to_string).unwrap_or_default()
                ),
                false => location.to_owned(),
            };
            if uri.scheme_str() == Some("https") && !target.starts_with("https://") {
                return Err(self.bad_endpoint(format!("it redirects from https to {target}")));
            }
        }
        Err(self.bad_endpoint(format!("more than {MAX_REDIRECTS} redirections")))
    }
}

/// Returns the start of an invalid response body, for error messages.
fn excerpt(body: &[u8]) -> String {
    let text: String = String::from_utf8_lossy(body).chars().take(100).collect();
    format!("{text:?}")
}
