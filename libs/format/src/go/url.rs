//! Parses member URLs. The server and a restore must agree on the result, because member IDs are its hash.

use crate::host::with_lower_case;

/// The parts of a URL. Callers validate `port` and `suffix`: the server is stricter than etcd's tools.
#[derive(Debug)]
#[non_exhaustive]
pub struct Parts<'a> {
    /// The whole URL, with its scheme and host in lower case.
    pub normalized: String,
    pub scheme: Scheme,
    /// Without the brackets of IPv6. For Unix sockets, the path.
    pub host: &'a str,
    /// `None` for Unix sockets.
    pub port: Option<&'a str>,
    pub has_user: bool,
    /// The path, query and fragment after the port.
    pub suffix: &'a str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scheme {
    Http,
    Https,
    Unix,
    Unixs,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
    #[error("URL address does not have the form \"host:port\": {0}")]
    HostPort(String),
    #[error("URL must not contain a path: {0}")]
    Path(String),
}

pub fn parse(url: &str) -> Result<Parts<'_>, Error> {
    // As in etcd, both `localhost` and `localhost:2379` have an invalid scheme.
    let (name, rest) = url.split_once(':').unwrap_or_default();
    let name = name.to_ascii_lowercase();
    let mut schemes = [Scheme::Http, Scheme::Https, Scheme::Unix, Scheme::Unixs].into_iter();
    let scheme = schemes.find(|scheme| scheme.as_str() == name).ok_or_else(|| Error::Scheme(url.to_owned()))?;
    if matches!(scheme, Scheme::Unix | Scheme::Unixs) {
        let (normalized, host) = (format!("{name}:{rest}"), rest.strip_prefix("//").unwrap_or(rest));
        return Ok(Parts { normalized, scheme, host, port: None, has_user: false, suffix: "" });
    }
    let rest = rest.strip_prefix("//").ok_or_else(|| Error::HostPort(url.to_owned()))?;
    let (authority, suffix) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (host, port) = split_host_port(authority).ok_or_else(|| Error::HostPort(url.to_owned()))?;
    let normalized = format!("{name}://{}{suffix}", with_lower_case(authority));
    Ok(Parts { normalized, scheme, host, port: Some(port), has_user: authority.contains('@'), suffix })
}

/// Splits `host:port` or `[host]:port`.
fn split_host_port(authority: &str) -> Option<(&str, &str)> {
    let address = authority.rsplit_once('@').map_or(authority, |(_, address)| address);
    match address.strip_prefix('[') {
        Some(rest) => rest.split_once("]:"),
        None => address.split_once(':').filter(|(host, port)| !host.contains(['[', ']']) && !port.contains(':')),
    }
}

impl Scheme {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Unix => "unix",
            Self::Unixs => "unixs",
        }
    }
}
