//! Dials servers, with TLS for `https` and `unixs` addresses.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use http::{Response, Uri};
use http_body_util::Empty;
use hyper::body::{Bytes, Incoming};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpStream, UnixStream};
use tower::Service;

use super::address::{Address, DialTarget};
pub use super::stream::{Io, Stream};
use super::{resolver, tcp};
use crate::client::Connector;

/// Dial errors, worded like those of gRPC clients.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("dns error")]
    Lookup(#[source] io::Error),
    #[error("tcp connect error")]
    Connect(#[source] io::Error),
    #[error(transparent)]
    Socket(io::Error),
    #[error("transport: authentication handshake failed")]
    Handshake(#[source] io::Error),
}

/// Unwraps the underlying I/O error.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Lookup(cause) | Error::Connect(cause) | Error::Socket(cause) | Error::Handshake(cause) => cause,
        }
    }
}

/// A replacement for the OS network stack, for simulations.
pub trait Network: Send + Sync {
    /// Connects to a port. The kind of the error is `ConnectionRefused` if no process listens there.
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;
}

/// How host names are resolved. TLS always verifies the name.
#[derive(Clone, Copy, Default)]
pub enum Resolution {
    /// Waits for a lookup.
    #[default]
    Current,
    /// Uses the previous addresses while DNS is slow or down. The caller must check which server it has reached.
    LastKnown,
    /// Uses this address for every name.
    Fixed(IpAddr),
}

/// Settings for outgoing connections. The default can dial only plaintext addresses. Callers apply the timeout, which
/// includes the TLS handshake.
#[derive(Clone, Default)]
pub struct Dialer {
    tls: Option<Arc<Connector>>,
    /// HTTP proxy for all connections.
    proxy: Option<Address>,
    /// Source address to bind. If `None`, the OS chooses it.
    local: Option<IpAddr>,
    resolution: Resolution,
    /// `None` for the system's network.
    network: Option<Arc<dyn Network>>,
}

impl Dialer {
    pub fn new(tls: Connector) -> Self {
        Self { tls: Some(Arc::new(tls)), ..Self::default() }
    }

    pub fn with_local_address(self, local: Option<IpAddr>) -> Self {
        Self { local, ..self }
    }

    pub fn with_resolution(self, resolution: Resolution) -> Self {
        Self { resolution, ..self }
    }

    /// Sets an HTTP proxy. TLS connections use a CONNECT tunnel. Plaintext requests are forwarded and must use absolute
    /// URLs.
    pub fn with_proxy(self, proxy: Option<Address>) -> Self {
        Self { proxy, ..self }
    }

    pub fn with_network(self, network: Arc<dyn Network>) -> Self {
        Self { network: Some(network), ..self }
    }

    /// Never negotiates HTTP/2. etcd's peer port agrees to it in the TLS handshake, but then serves only HTTP/1.1.
    pub fn with_http1(self) -> Self {
        Self { tls: self.tls.map(|tls| Arc::new(tls.without_alpn())), ..self }
    }

    /// Checks whether anything listens at `address`. Bypasses TLS, the proxy and the [`Resolution`].
    pub async fn probe(&self, address: &Address) -> io::Result<()> {
        match (&address.target, &self.network) {
            (DialTarget::Host { host, port }, Some(network)) => network.connect(host, *port).await.map(drop),
            (DialTarget::Host { host, port }, None) => {
                TcpStream::connect(&*tcp::lookup(host, *port).await?).await.map(drop)
            }
            (DialTarget::Socket(path), _) => UnixStream::connect(path).await.map(drop),
        }
    }

    /// Starts a lookup, whose result a later connection with [`Resolution::LastKnown`] can use.
    pub fn prefetch(&self, host: &str) {
        if self.network.is_none() {
            // The lookup has its own thread.
            tcp::lookup(host, 0).now_or_never();
        }
    }

    /// Waits until a connection with [`Resolution::LastKnown`] needn't wait for DNS.
    pub async fn look_up(&self, host: &str) -> io::Result<()> {
        if self.network.is_none() {
            tcp::resolve(host, 0, Resolution::LastKnown).await?;
        }
        Ok(())
    }

    /// Like [`Self::connect`], with a timeout. The error mentions a failed or slow DNS lookup.
    pub async fn connect_within(&self, address: &Address, timeout: Duration) -> io::Result<Stream> {
        let error = match tokio::time::timeout(timeout, self.connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error.into(),
            Err(_) => io::Error::new(io::ErrorKind::TimedOut, "connection timed out"),
        };
        if let DialTarget::Host { host, .. } = &address.target
            && let Some(problem) = resolver::SYSTEM.problem(host)
        {
            return Err(io::Error::new(error.kind(), format!("{error} ({problem})")));
        }
        Err(error)
    }

    pub async fn connect(&self, address: &Address) -> Result<Stream, Error> {
        let plain = match &self.proxy {
            Some(proxy) if address.is_tls() => self.tunnel(proxy, address).await?,
            Some(proxy) => return Ok(Stream { is_proxied: true, ..self.connect_plain(proxy).await? }),
            None => self.connect_plain(address).await?,
        };
        if !address.is_tls() {
            return Ok(plain);
        }
        let Some(tls) = &self.tls else {
            let reason = "cannot verify an https address: no CA is configured";
            return Err(Error::Handshake(io::Error::other(reason)));
        };
        let stream = tls.connect(address.server_name(), plain.io).await.map_err(Error::Handshake)?;
        let negotiated_h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Ok(Stream { io: Box::new(stream), negotiated_h2, ..plain })
    }

    async fn connect_plain(&self, address: &Address) -> Result<Stream, Error> {
        Ok(match (&address.target, &self.network) {
            (DialTarget::Host { host, port }, Some(network)) => {
                Stream::plain(network.connect(host, *port).await.map_err(Error::Connect)?)
            }
            (DialTarget::Host { host, port }, None) => {
                let stream = tcp::connect(host, *port, self.local, self.resolution).await?;
                Stream { local_ip: stream.local_addr().ok().map(|local| local.ip()), ..Stream::plain(Box::new(stream)) }
            }
            (DialTarget::Socket(path), _) => {
                Stream::plain(Box::new(UnixStream::connect(path).await.map_err(Error::Socket)?))
            }
        })
    }

    async fn tunnel(&self, proxy: &Address, target: &Address) -> Result<Stream, Error> {
        let (dial, to) = (self.clone(), proxy.clone());
        let to_proxy = tower::service_fn(move |_: Uri| {
            let (dial, to) = (dial.clone(), to.clone());
            async move { dial.connect_plain(&to).await.map(TokioIo::new) }
        });
        match Tunnel::new(proxy.uri().clone(), to_proxy).call(target.uri().clone()).await {
            Ok(stream) => Ok(stream.into_inner()),
            Err(error) => {
                let reason = format!("no tunnel through the proxy {proxy}: {error}");
                Err(Error::Connect(io::Error::other(reason)))
            }
        }
    }

    /// Sends an HTTP GET, in the HTTP version negotiated by ALPN.
    pub async fn get(&self, address: &Address, path: &'static str) -> io::Result<Response<Incoming>> {
        let mut uri = address.uri().clone().into_parts();
        uri.path_and_query = Some(PathAndQuery::from_static(path));
        let uri = Uri::from_parts(uri).map_err(io::Error::other)?;
        let client =
            Client::builder(TokioExecutor::new()).build::<_, Empty<Bytes>>(self.clone().connector(address.clone()));
        client.get(uri).await.map_err(io::Error::other)
    }

    /// Returns a connector to one address, for hyper's client and for the channels of
    /// [`grpc::endpoint`](super::grpc::endpoint). Unlike a request URI, the address may be a Unix socket.
    pub fn connector(
        self,
        address: Address,
    ) -> impl Service<Uri, Response = TokioIo<Stream>, Error = io::Error, Future: Send + Unpin> + Clone + Send + Sync + 'static
    {
        tower::service_fn(move |_: Uri| {
            let (dial, address) = (self.clone(), address.clone());
            Box::pin(async move { Ok::<_, io::Error>(TokioIo::new(dial.connect(&address).await?)) })
        })
    }
}

/// Connector for hyper's client that dials each request's URI.
impl Service<Uri> for Dialer {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<Stream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dial = self.clone();
        Box::pin(async move {
            let address = Address::parse(&uri.to_string(), false)?;
            Ok(TokioIo::new(dial.connect(&address).await?))
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, UnixListener};

    use super::*;
    use crate::protocol::Protocol;
    use crate::{AllowedNames, client, self_signed, server};

    #[tokio::test]
    async fn certificate_must_match_host_or_socket_file_name() {
        let dir = tempfile::tempdir().unwrap();
        let hosts = ["member.test".to_owned(), "member.sock".to_owned()];
        let (cert, key) = self_signed::ensure_key_pair(dir.path(), &hosts, 1).unwrap();
        let ca_file = Some(cert.clone());
        let dial = Dialer::new(Connector::new(client::Settings { ca_file, ..client::Settings::default() }).unwrap());
        let acceptor = server::Acceptor::new(server::Settings {
            cert,
            key,
            verify_clients: false,
            ca_file: None,
            crl_file: None,
            allowed: AllowedNames::default(),
            protocol: Protocol::default(),
        })
        .unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let local = listener.local_addr().unwrap();
        for (host, is_valid) in [("member.test", true), ("other.test", false)] {
            let address =
                Address::parse(&format!("https://{host}:{}", local.port()), false).unwrap().with_ip(local.ip());
            let accept = async { acceptor.accept(listener.accept().await.unwrap().0).await };
            let (opened, _) = tokio::join!(dial.connect(&address), accept);
            assert_eq!(opened.is_ok(), is_valid, "{host}");
            assert!(is_valid || matches!(opened, Err(Error::Handshake(_))), "{host}");
        }

        let socket = dir.path().join("member.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let address = Address::parse(&format!("unixs://{}", socket.display()), false).unwrap();
        let accept = async { acceptor.accept(listener.accept().await.unwrap().0).await };
        let (opened, accepted) = tokio::join!(dial.connect(&address), accept);
        assert!(opened.unwrap().negotiated_h2);
        accepted.unwrap();
    }

    #[tokio::test]
    async fn dial_error_names_failed_step_and_converts_to_io_cause() {
        let refusing = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let address = Address::parse(&refusing.to_string(), false).unwrap();
        let refused = Dialer::default().connect(&address).await.err().unwrap();
        assert_eq!(refused.to_string(), "tcp connect error");
        let refused = io::Error::from(refused);
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        assert!(refused.to_string().starts_with("Connection refused"), "{refused}");
    }
}
