//! URLs that etcd accepts in flags and in the member list: `http`, `https`, `unix`, `unixs`.

use std::fmt;
use std::net::IpAddr;

pub use quorate_format::go::url::Scheme;
use quorate_format::go::url::{self, Parts};
use quorate_format::host::with_lower_case;

/// A validated URL. It compares, hashes and prints as its string form, from which member IDs are computed. Scheme and
/// host are lowercased, so that members agree on the IDs however the URL is capitalized.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Url {
    text: String,
    scheme: Scheme,
    /// Host without the brackets of IPv6. For Unix sockets, the path.
    host: String,
    /// 0 for Unix sockets.
    port: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("no valid URLs given")]
    Empty,
    #[error(transparent)]
    Syntax(#[from] url::Error),
    #[error("parse {0:?}: net/url: invalid control character in URL")]
    Control(String),
    #[error("expected IP in URL for binding ({0})")]
    Bind(String),
    #[error("unexpected empty host ({0})")]
    EmptyHost(String),
}

pub fn to_strings(urls: &[Url]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}

impl Url {
    /// Parses one URL, ignoring surrounding whitespace.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let text = text.trim();
        if text.contains(|c: char| c.is_ascii_control()) {
            return Err(Error::Control(text.to_owned()));
        }
        let Parts { normalized, scheme, host, port, has_user, suffix, .. } = url::parse(text)?;
        let (host, port) = match port {
            None if host.is_empty() => return Err(Error::EmptyHost(text.to_owned())),
            None => (host.to_owned(), 0),
            Some(port) => {
                let is_valid = !has_user && !host.contains(' ') && !port.starts_with('+');
                let port = port.parse().ok().filter(|_| is_valid);
                (with_lower_case(host), port.ok_or_else(|| url::Error::HostPort(text.to_owned()))?)
            }
        };
        if !suffix.is_empty() {
            return Err(url::Error::Path(text.to_owned()).into());
        }
        Ok(Self { text: normalized, scheme, host, port })
    }

    /// Parses a comma-separated list, ignoring empty items. The result is sorted and deduplicated.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, Error> {
        Self::parse_all(text.split(',').filter(|url| !url.trim().is_empty()))
    }

    /// Parses several URLs. The result is sorted and deduplicated.
    pub fn parse_all<'a>(inputs: impl IntoIterator<Item = &'a str>) -> Result<Vec<Self>, Error> {
        let mut urls = inputs.into_iter().map(Self::parse).collect::<Result<Vec<_>, _>>()?;
        if urls.is_empty() {
            return Err(Error::Empty);
        }
        urls.sort();
        urls.dedup();
        Ok(urls)
    }

    /// Returns the URL with its scheme and host lowercased.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// Returns the host name, or the IP without brackets. For Unix sockets, returns the path.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port, or 0 for Unix sockets.
    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn is_unix(&self) -> bool {
        matches!(self.scheme, Scheme::Unix | Scheme::Unixs)
    }

    /// Returns whether the host is a wildcard: `0.0.0.0`, `::` or empty.
    pub fn is_wildcard(&self) -> bool {
        let is_any_ip = || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        !self.is_unix() && (self.host.is_empty() || is_any_ip())
    }

    pub fn is_tls(&self) -> bool {
        matches!(self.scheme, Scheme::Https | Scheme::Unixs)
    }

    /// Returns `host:port` as `connect` and `bind` accept it, with IPv6 in brackets. For Unix sockets, returns the
    /// path.
    pub fn address(&self) -> String {
        if self.is_unix() {
            self.host.clone()
        } else if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// Checks that the server can listen on this address. Accepts only IPs and `localhost`, because any other name
    /// could resolve to any address.
    pub fn check_bind(&self) -> Result<(), Error> {
        if self.is_unix() || self.host == "localhost" || self.host.parse::<IpAddr>().is_ok() {
            return Ok(());
        }
        Err(Error::Bind(self.text.clone()))
    }

    /// Checks that an advertised address has a host.
    pub fn check_host(&self) -> Result<(), Error> {
        if self.host.is_empty() {
            return Err(Error::EmptyHost(self.text.clone()));
        }
        Ok(())
    }

    /// Returns this URL with its host and port replaced.
    pub fn with_host(&self, host: IpAddr, port: u16) -> Self {
        let scheme = self.scheme;
        let text = match host {
            IpAddr::V4(ip) => format!("{}://{ip}:{port}", scheme.as_str()),
            IpAddr::V6(ip) => format!("{}://[{ip}]:{port}", scheme.as_str()),
        };
        Self { text, scheme, host: host.to_string(), port }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Prints the URL in quotes, so that logs show URL lists as JSON string arrays.
impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

pub fn join(urls: &[Url]) -> String {
    urls.iter().map(Url::as_str).collect::<Vec<_>>().join(",")
}

/// Converts scheme and host of any URL to lower case. Keeps the case of a user, a password and the path.
pub fn with_lower_host(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    format!("{}://{}{path}", scheme.to_ascii_lowercase(), with_lower_case(authority))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_parsed_into_scheme_host_and_port() {
        for (text, scheme, host, port, address) in [
            ("http://localhost:2380", Scheme::Http, "localhost", 2380, "localhost:2380"),
            (" HTTPS://10.0.0.1:1 ", Scheme::Https, "10.0.0.1", 1, "10.0.0.1:1"),
            ("http://[::1]:2379", Scheme::Http, "::1", 2379, "[::1]:2379"),
            ("http://:2379", Scheme::Http, "", 2379, ":2379"),
            ("unix:///run/e.sock", Scheme::Unix, "/run/e.sock", 0, "/run/e.sock"),
            ("unixs:/run/e.sock", Scheme::Unixs, "/run/e.sock", 0, "/run/e.sock"),
            ("unix://localhost:123456789", Scheme::Unix, "localhost:123456789", 0, "localhost:123456789"),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!((url.scheme(), url.host(), url.port(), url.address().as_str()), (scheme, host, port, address));
        }
    }

    #[test]
    fn parse_lowercases_scheme_and_host() {
        for (text, same) in [
            ("HTTP://M1.Example.COM:2380", "http://m1.example.com:2380"),
            ("https://[FE80::A]:1", "https://[fe80::a]:1"),
            ("http://[fe80::a%Eth0]:1", "http://[fe80::a%Eth0]:1"),
            ("UNIX:///Run/E.sock", "unix:///Run/E.sock"),
        ] {
            assert_eq!(Url::parse(text).unwrap().as_str(), same);
        }
        assert!(Url::parse("http://LocalHost:2380").unwrap().check_bind().is_ok());
    }

    #[test]
    fn lowercasing_host_preserves_userinfo_and_path() {
        for (text, same) in [
            (
                "HTTPS://Me:Secret@Discovery.Example.com:8087/Token",
                "https://Me:Secret@discovery.example.com:8087/Token",
            ),
            ("HTTP://A?B", "http://a?B"),
            ("Nonsense", "Nonsense"),
        ] {
            assert_eq!(with_lower_host(text), same);
        }
    }

    #[test]
    fn invalid_urls_give_specific_errors() {
        for (text, message) in [
            ("", "URL scheme must be http, https, unix, or unixs: "),
            ("localhost:2379", "URL scheme must be http, https, unix, or unixs: localhost:2379"),
            ("ftp://a:1", "URL scheme must be http, https, unix, or unixs: ftp://a:1"),
            ("http://localhost", "URL address does not have the form \"host:port\": http://localhost"),
            ("http://::1:2379", "URL address does not have the form \"host:port\": http://::1:2379"),
            ("http://a:99999", "URL address does not have the form \"host:port\": http://a:99999"),
            ("http://a:1/", "URL must not contain a path: http://a:1/"),
            ("http://a:1/x", "URL must not contain a path: http://a:1/x"),
            ("http://a\nb:1", r#"parse "http://a\nb:1": net/url: invalid control character in URL"#),
        ] {
            assert_eq!(Url::parse(text).unwrap_err().to_string(), message);
        }
    }

    #[test]
    fn url_list_is_sorted_and_deduplicated() {
        let urls = Url::parse_list("http://b:1, http://a:2,http://B:1,").unwrap();
        assert_eq!(join(&urls), "http://a:2,http://b:1");
        assert_eq!(Url::parse_list(" , "), Err(Error::Empty));
    }

    #[test]
    fn unspecified_or_empty_host_is_wildcard() {
        for (text, expected) in [
            ("http://0.0.0.0:1", true),
            ("http://[::]:1", true),
            ("http://:1", true),
            ("http://[::1]:1", false),
            ("unix:0.0.0.0", false),
        ] {
            assert_eq!(Url::parse(text).unwrap().is_wildcard(), expected, "{text}");
        }
    }

    #[test]
    fn only_ips_localhost_and_unix_sockets_can_be_bound() {
        for (text, good) in [
            ("http://localhost:1", true),
            ("http://0.0.0.0:1", true),
            ("http://[::]:1", true),
            ("unix:///x", true),
            ("http://example.com:1", false),
            ("http://:1", false),
        ] {
            assert_eq!(Url::parse(text).unwrap().check_bind().is_ok(), good, "{text}");
        }
    }
}
