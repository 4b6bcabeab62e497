//! Server addresses, in the endpoint formats that etcd's clients accept.

use std::ffi::OsStr;
use std::net::IpAddr;
use std::num::ParseIntError;
use std::path::PathBuf;
use std::{fmt, io};

use http::Uri;
use http::uri::{Authority, InvalidUri, Scheme};

/// Address of a server: a host and a port, or a Unix socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// The URL for requests, without a path. For a Unix socket, the host is `localhost`.
    uri: Uri,
    pub(crate) target: DialTarget,
}

/// The socket address to dial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DialTarget {
    /// `host` is a name or an IP address without brackets.
    Host {
        host: String,
        port: u16,
    },
    Socket(PathBuf),
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the scheme must be http, https or unix")]
    Scheme,
    #[error("invalid URI")]
    Uri(#[from] InvalidUri),
    #[error("invalid port")]
    Port(#[from] ParseIntError),
    #[error("the path of the socket is missing")]
    Path,
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(io::ErrorKind::InvalidInput, error)
    }
}

impl Address {
    /// Parses `HOST:PORT`, `http://HOST:PORT`, `https://HOST:PORT`, `unix:PATH` or `unixs:PATH`. `is_tls` selects
    /// whether an address without a scheme uses TLS. The default port is 80, or 443 with TLS.
    pub fn parse(text: &str, is_tls: bool) -> Result<Self, Error> {
        let text = text.trim();
        let is_socket = |scheme: &str| ["unix", "unixs"].iter().any(|socket| scheme.eq_ignore_ascii_case(socket));
        let (scheme, rest) = match text.split_once(':') {
            Some((scheme, path)) if is_socket(scheme) => (scheme, path.strip_prefix("//").unwrap_or(path)),
            _ => text.split_once("://").unwrap_or((if is_tls { "https" } else { "http" }, text)),
        };
        match scheme.to_ascii_lowercase().as_str() {
            "http" => Self::from_host("http", 80, rest),
            "https" => Self::from_host("https", 443, rest),
            "unix" => Self::from_socket("http://localhost", rest),
            "unixs" => Self::from_socket("https://localhost", rest),
            _ => Err(Error::Scheme),
        }
    }

    fn from_host(scheme: &str, default_port: u16, text: &str) -> Result<Self, Error> {
        // As in etcd, a path is ignored.
        let authority: Authority = text.split(['/', '?', '#']).next().unwrap_or_default().parse()?;
        let given = authority.as_str().rsplit('@').next().and_then(|given| given.strip_prefix(authority.host()));
        let port = match given {
            None | Some("") => None,
            Some(port) => Some(port.trim_start_matches(':').parse::<u16>()?),
        };
        // As in Go, an empty host means localhost.
        let host = if authority.host().is_empty() { "localhost" } else { authority.host() };
        let uri = match port {
            Some(port) => format!("{scheme}://{host}:{port}/"),
            None => format!("{scheme}://{host}/"),
        };
        let target = DialTarget::Host { host: strip_brackets(host).to_owned(), port: port.unwrap_or(default_port) };
        Ok(Self { uri: uri.parse()?, target })
    }

    fn from_socket(uri: &'static str, path: &str) -> Result<Self, Error> {
        match path.is_empty() {
            true => Err(Error::Path),
            false => Ok(Self { uri: Uri::from_static(uri), target: DialTarget::Socket(path.into()) }),
        }
    }

    /// Sets the port, unless the parsed address had an explicit one.
    pub fn with_default_port(mut self, default: u16) -> Self {
        if let DialTarget::Host { port, .. } = &mut self.target
            && self.uri.port().is_none()
        {
            *port = default;
        }
        self
    }

    /// Dials `ip` instead of resolving the host. The server's certificate must still be valid for the host.
    pub fn with_ip(mut self, ip: IpAddr) -> Self {
        if let DialTarget::Host { host, .. } = &mut self.target {
            *host = ip.to_string();
        }
        self
    }

    /// Returns the URL for requests, without a path.
    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    pub fn is_tls(&self) -> bool {
        self.uri.scheme() == Some(&Scheme::HTTPS)
    }

    pub fn is_socket(&self) -> bool {
        matches!(self.target, DialTarget::Socket(_))
    }

    /// Returns the name that the server's certificate must be valid for. As in etcd, a Unix socket uses its file name
    /// up to the first colon.
    pub(crate) fn server_name(&self) -> &str {
        match &self.target {
            DialTarget::Host { .. } => strip_brackets(self.uri.host().unwrap_or_default()),
            DialTarget::Socket(path) => {
                let file = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
                file.split(':').next().unwrap_or(file)
            }
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            DialTarget::Host { .. } => self.uri.fmt(f),
            DialTarget::Socket(path) if self.is_tls() => write!(f, "unixs://{}", path.display()),
            DialTarget::Socket(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// Removes the brackets of an IPv6 address.
fn strip_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Address {
        Address::parse(text, false).unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn parses_all_etcd_endpoint_formats() {
        for (text, uri, host, port) in [
            ("a:1", "http://a:1/", "a", 1),
            ("http:1", "http://http:1/", "http", 1),
            (" http://a:1/ ", "http://a:1/", "a", 1),
            ("HTTP://a:1", "http://a:1/", "a", 1),
            ("https://a:1/path?query", "https://a:1/", "a", 1),
            ("http://user@a:1", "http://a:1/", "a", 1),
            ("http://a", "http://a/", "a", 80),
            ("https://a", "https://a/", "a", 443),
            (":1", "http://localhost:1/", "localhost", 1),
            ("[::1]:1", "http://[::1]:1/", "::1", 1),
            ("https://[::1]", "https://[::1]/", "::1", 443),
        ] {
            let address = parse(text);
            assert_eq!(address.to_string(), uri, "{text}");
            assert_eq!(address.target, DialTarget::Host { host: host.to_owned(), port }, "{text}");
            assert_eq!(address.server_name(), host, "{text}");
        }
        assert!(Address::parse("a:1", true).unwrap().is_tls());
        assert!(!Address::parse("http://a:1", true).unwrap().is_tls());
    }

    #[test]
    fn unix_socket_uses_tls_only_with_unixs_scheme() {
        for (text, path, name, is_tls) in [
            ("unix:///run/etcd.sock", "/run/etcd.sock", "etcd.sock", false),
            ("UNIX:etcd.sock", "etcd.sock", "etcd.sock", false),
            ("unixs://localhost:m0", "localhost:m0", "localhost", true),
        ] {
            let address = parse(text);
            assert_eq!(address.target, DialTarget::Socket(path.into()), "{text}");
            assert_eq!((address.server_name(), address.is_tls()), (name, is_tls), "{text}");
        }
    }

    #[test]
    fn invalid_address_is_rejected() {
        for text in ["", "http://", "ftp://a:1", "a:x", "a:", "a:65536", "::1:2379", "a b:1", "unix://"] {
            assert!(Address::parse(text, false).is_err(), "{text:?}");
        }
    }

    #[test]
    fn overriding_dialed_ip_or_port_keeps_url_and_tls_server_name() {
        let target = |address: Address| match address.target {
            DialTarget::Host { host, port } => (host, port),
            DialTarget::Socket(path) => panic!("{path:?}"),
        };
        assert_eq!(target(parse("http://a").with_default_port(2379)), ("a".to_owned(), 2379));
        assert_eq!(target(parse("http://a:80").with_default_port(2379)), ("a".to_owned(), 80));
        let moved = parse("https://a:1").with_ip("::1".parse().unwrap());
        assert_eq!((moved.to_string().as_str(), moved.server_name()), ("https://a:1/", "a"));
        assert_eq!(target(moved), ("::1".to_owned(), 1));
    }
}
