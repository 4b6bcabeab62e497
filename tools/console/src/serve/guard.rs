//! Authenticates requests, and protects against CSRF and DNS rebinding.
//!
//! Any local process or web page can connect to the console's port. A browser therefore first exchanges a one-time
//! token, printed in the terminal, for a session cookie. Pages are served under a random base path, because browsers
//! scope cookies by path but not by port.

use std::cell::RefCell;

use hyper::{HeaderMap, Method, Uri, header};
use quorate_format::hex;
use sha2::{Digest, Sha256};

use crate::link::Fields;

/// Name of the session cookie.
const COOKIE: &str = "console";
/// Number of random bytes in a secret.
const SECRET_BYTES: usize = 32;
const BASE_PATH_BYTES: usize = 8;

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The `Host` header isn't the console's address, which may indicate DNS rebinding.
    Host,
    /// The request is cross-origin.
    Origin,
    /// The token is wrong, or was used before.
    Token,
    /// There is no valid cookie.
    Cookie,
}

/// The access granted to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Serve the route with this name.
    Page(String),
    /// Start a session with this `Set-Cookie` value.
    Cookie(String),
}

pub(super) struct Guard {
    /// Accepted values of the `Host` header.
    hosts: Vec<String>,
    base_path: String,
    cookie: String,
    /// The currently valid one-time token.
    token: RefCell<String>,
}

impl Guard {
    pub(super) fn new(port: u16) -> Self {
        // Browsers leave out the port 80.
        let suffix = if port == 80 { String::new() } else { format!(":{port}") };
        Self {
            hosts: ["127.0.0.1", "localhost"].map(|host| format!("{host}{suffix}")).to_vec(),
            base_path: random::<BASE_PATH_BYTES>(),
            cookie: random::<SECRET_BYTES>(),
            token: RefCell::new(random::<SECRET_BYTES>()),
        }
    }

    /// Returns the one-time login URL.
    pub(super) fn login_url(&self) -> String {
        let host = self.hosts.first().map(String::as_str).unwrap_or_default();
        format!("http://{host}/?token={}", self.token.borrow())
    }

    /// Returns the base path of all pages, with a trailing slash.
    pub(super) fn base_path(&self) -> String {
        format!("/{}/", self.base_path)
    }

    pub(super) fn check(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<Access, Rejection> {
        let text = |name: header::HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
        let host = text(header::HOST).unwrap_or_default();
        if !self.hosts.iter().any(|own| own == host) {
            return Err(Rejection::Host);
        }
        let query = Fields::parse(uri.query().unwrap_or_default().as_bytes());
        if uri.path() == "/" && method == Method::GET && query.has("token") {
            // No origin check: the link may come from any page, such as a web terminal.
            return self.exchange(query.text("token"));
        }
        let is_own = |origin: &str| origin.strip_prefix("http://") == Some(host);
        let origin = text(header::ORIGIN);
        let site = headers.get("sec-fetch-site").and_then(|value| value.to_str().ok());
        // Browsers send `Origin` with every POST, and `Sec-Fetch-Site` with every request.
        let is_cross_origin = origin.is_some_and(|origin| !is_own(origin))
            || site.is_some_and(|site| !matches!(site, "same-origin" | "none"))
            || (method != Method::GET && origin.is_none());
        if is_cross_origin {
            return Err(Rejection::Origin);
        }
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut cookies = cookies.flat_map(|value| value.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
        let page = uri.path().strip_prefix('/').and_then(|path| path.strip_prefix(&self.base_path)?.strip_prefix('/'));
        match page {
            Some(page) if cookies.any(|(name, value)| name == COOKIE && matches_secret(value, &self.cookie)) => {
                Ok(Access::Page(page.to_owned()))
            }
            _ => Err(Rejection::Cookie),
        }
    }

    /// Exchanges the token for a cookie, and replaces the token.
    fn exchange(&self, given: &str) -> Result<Access, Rejection> {
        if !matches_secret(given, &self.token.borrow()) {
            return Err(Rejection::Token);
        }
        *self.token.borrow_mut() = random::<SECRET_BYTES>();
        Ok(Access::Cookie(format!("{COOKIE}={}; Path={}; HttpOnly; SameSite=Strict", self.cookie, self.base_path())))
    }
}

/// Compares hashes, so that timing leaks nothing about the secret.
fn matches_secret(given: &str, secret: &str) -> bool {
    Sha256::digest(given) == Sha256::digest(secret)
}

fn random<const BYTES: usize>() -> String {
    hex(&rand::random::<[u8; BYTES]>())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: (&str, &str) = ("host", "127.0.0.1:4000");

    fn check(guard: &Guard, method: Method, path: &str, headers: &[(&'static str, &str)]) -> Result<Access, Rejection> {
        let headers = headers.iter().map(|(name, value)| ((*name).parse().unwrap(), value.parse().unwrap())).collect();
        guard.check(&method, &path.parse().unwrap(), &headers)
    }

    /// Returns a guard, the path of a page, and a valid cookie.
    fn logged_in() -> (Guard, String, String) {
        let guard = Guard::new(4000);
        let path = guard.login_url().strip_prefix("http://127.0.0.1:4000").unwrap().to_owned();
        let Ok(Access::Cookie(cookie)) = check(&guard, Method::GET, &path, &[HOST]) else {
            panic!("{path} is refused")
        };
        assert!(cookie.contains("; HttpOnly; SameSite=Strict") && cookie.contains(&guard.base_path()));
        assert_eq!(check(&guard, Method::GET, &path, &[HOST]), Err(Rejection::Token), "a token is valid once");
        let page = format!("{}keys", guard.base_path());
        (guard, page, cookie.split(';').next().unwrap().to_owned())
    }

    #[test]
    fn token_is_exchanged_for_cookie_only_once() {
        let (guard, page, cookie) = logged_in();
        let cookie = ("cookie", cookie.as_str());
        assert_eq!(check(&guard, Method::GET, &page, &[HOST, cookie]), Ok(Access::Page("keys".to_owned())));
        assert_eq!(check(&guard, Method::GET, "/?token=1", &[HOST]), Err(Rejection::Token));
        assert_eq!(check(&guard, Method::GET, &page, &[HOST]), Err(Rejection::Cookie));
        assert_eq!(check(&guard, Method::GET, &page, &[HOST, ("cookie", "console=1")]), Err(Rejection::Cookie));
        assert_eq!(check(&guard, Method::GET, "/keys", &[HOST, cookie]), Err(Rejection::Cookie));
    }

    #[test]
    fn foreign_host_and_origin_are_rejected() {
        let (guard, page, cookie) = logged_in();
        let cookie = ("cookie", cookie.as_str());
        let own = ("origin", "http://127.0.0.1:4000");
        let get = |headers: &[(&'static str, &str)]| check(&guard, Method::GET, &page, headers);
        let post = |headers: &[(&'static str, &str)]| check(&guard, Method::POST, &page, headers);
        for host in ["evil.example:4000", "127.0.0.1", "127.0.0.1:4001", ""] {
            assert_eq!(get(&[("host", host), cookie]), Err(Rejection::Host), "{host}");
        }
        for origin in ["http://127.0.0.1:4001", "http://localhost:4000", "https://127.0.0.1:4000", "null"] {
            assert_eq!(post(&[HOST, cookie, ("origin", origin)]), Err(Rejection::Origin), "{origin}");
        }
        for site in ["same-site", "cross-site"] {
            assert_eq!(get(&[HOST, cookie, ("sec-fetch-site", site)]), Err(Rejection::Origin), "{site}");
        }
        assert_eq!(post(&[HOST, cookie]), Err(Rejection::Origin), "POST without Origin");
        assert!(post(&[HOST, cookie, own]).is_ok() && get(&[HOST, cookie, ("sec-fetch-site", "none")]).is_ok());
        assert!(Guard::new(80).login_url().starts_with("http://127.0.0.1/?token="));
    }
}
