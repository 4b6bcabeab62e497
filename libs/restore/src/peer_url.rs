//! Parses peer URLs by etcd's rules (`client/pkg/types`).

use std::net::{IpAddr, ToSocketAddrs};

use quorate_format::go::url::{self, Parts};
use quorate_format::go_quote::quote;

/// Parses a list of URLs and returns them sorted.
pub fn parse_list<'a>(urls: impl IntoIterator<Item = &'a str>) -> Result<Vec<String>, String> {
    let mut parsed = urls.into_iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    parsed.sort();
    Ok(parsed)
}

/// Parses one URL. Removes spaces around it, and converts scheme and host to lower case, as the server does.
pub(crate) fn parse(url: &str) -> Result<String, String> {
    let url = url.trim();
    let Parts { normalized, port, suffix, .. } = url::parse(url).map_err(|error| error.to_string())?;
    let port = port.unwrap_or_default();
    if !port.bytes().all(|digit| digit.is_ascii_digit()) {
        return Err(format!(
            "parse {}: invalid port {} after host",
            quote(url.as_bytes()),
            quote(format!(":{port}").as_bytes())
        ));
    }
    if suffix.starts_with('/') { Err(url::Error::Path(url.to_owned()).to_string()) } else { Ok(normalized) }
}

/// Checks that two sorted lists of URLs have the same addresses. Resolves host names only if the strings differ.
pub(crate) fn same_addresses(a: &[String], b: &[String]) -> Result<(), String> {
    if a.len() != b.len() {
        return Err(format!("len({}) != len({})", quote_list(a), quote_list(b)));
    }
    if a == b {
        return Ok(());
    }
    let resolve_all = |urls: &[String]| -> Result<Vec<String>, String> {
        let mut resolved = urls.iter().map(|url| resolve(url)).collect::<Result<Vec<_>, _>>()?;
        resolved.sort();
        Ok(resolved)
    };
    let (a, b) = (resolve_all(a)?, resolve_all(b)?);
    match a.iter().zip(&b).find(|(a, b)| a != b) {
        Some((a, b)) => Err(format!("resolved urls: {} != {}", quote(a.as_bytes()), quote(b.as_bytes()))),
        None => Ok(()),
    }
}

/// Replaces the URL's host name with the first address that it resolves to. Like etcd, keeps `localhost`.
fn resolve(url: &str) -> Result<String, String> {
    let Ok(Parts { scheme, host, port: Some(port), .. }) = url::parse(url) else { return Ok(url.to_owned()) };
    if host == "localhost" || host.parse::<IpAddr>().is_ok() {
        return Ok(url.to_owned());
    }
    let fail = |error: String| format!("failed to resolve {} ({error})", quote(url.as_bytes()));
    let port = port.parse().map_err(|_| fail(format!("invalid port {port}")))?;
    let address = (host, port).to_socket_addrs().map_err(|error| fail(error.to_string()))?.next();
    address.map(|address| format!("{}://{address}", scheme.as_str())).ok_or_else(|| fail("no address".into()))
}

fn quote_list(urls: &[String]) -> String {
    let quoted: Vec<String> = urls.iter().map(|url| quote(url.as_bytes()).to_string()).collect();
    format!("[{}]", quoted.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_list_sorts_urls_and_lowercases_scheme_and_host() {
        let urls = parse_list(["http://H:2", "https://[::1]:1", " HTTP://h:1", "http://User@H:3"]).unwrap();
        assert_eq!(urls, ["http://User@h:3", "http://h:1", "http://h:2", "https://[::1]:1"]);
    }

    #[test]
    fn invalid_url_errors_match_etcd() {
        for (url, text) in [
            ("http://x", "URL address does not have the form \"host:port\": http://x"),
            ("http://::1:2380", "URL address does not have the form \"host:port\": http://::1:2380"),
            ("http://h:1/", "URL must not contain a path: http://h:1/"),
            ("ftp://h:1", "URL scheme must be http, https, unix, or unixs: ftp://h:1"),
            ("", "URL scheme must be http, https, unix, or unixs: "),
            ("http://h:x", "parse \"http://h:x\": invalid port \":x\" after host"),
        ] {
            assert_eq!(parse(url).unwrap_err(), text);
        }
        assert_eq!(parse("unix://a.sock").unwrap(), "unix://a.sock");
    }

    #[test]
    fn same_addresses_rejects_different_ports_and_list_lengths() {
        let list = |urls: &[&str]| urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>();
        assert!(same_addresses(&list(&["http://1.2.3.4:1"]), &list(&["http://1.2.3.4:1"])).is_ok());
        let error = same_addresses(&list(&["http://localhost:1"]), &list(&["http://localhost:2"])).unwrap_err();
        assert_eq!(error, "resolved urls: \"http://localhost:1\" != \"http://localhost:2\"");
        let error = same_addresses(&list(&[]), &list(&["http://localhost:2"])).unwrap_err();
        assert_eq!(error, "len([]) != len([\"http://localhost:2\"])");
    }
}
