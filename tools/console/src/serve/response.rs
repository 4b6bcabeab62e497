//! Builds HTTP responses.

use std::convert::Infallible;
use std::io;

use bytes::Bytes;
use futures::StreamExt;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::guard::Rejection;
use crate::html::Html;
use crate::link::Link;
use crate::page::layout::redirect_page;

pub(super) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Content types.
pub(super) const HTML: &str = "text/html; charset=utf-8";
pub(super) const JSON: &str = "application/json";
pub(super) const EVENTS: &str = "text/event-stream";
pub(super) const BYTES: &str = "application/octet-stream";

/// Security headers of every response: same-origin resources only (CSP), no framing, no caching.
const SECURITY_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action \
         'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    // With `no-referrer`, browsers would also hide the `Origin` of form posts, which the CSRF check needs.
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub(super) fn content(status: StatusCode, content_type: &'static str, content: impl Into<Bytes>) -> Response<Body> {
    let body = Full::new(content.into()).map_err(|never: Infallible| -> io::Error { match never {} });
    with_headers(status, content_type, body.boxed_unsync())
}

pub(super) fn page(status: StatusCode, page: Html) -> Response<Body> {
    content(status, HTML, page.into_string())
}

/// Streams the channel's chunks as the body. An error aborts the connection, so the browser notices the truncation.
pub(super) fn stream(content_type: &'static str, content: mpsc::Receiver<io::Result<Bytes>>) -> Response<Body> {
    let frames = ReceiverStream::new(content).map(|chunk| chunk.map(Frame::data));
    with_headers(StatusCode::OK, content_type, StreamBody::new(frames).boxed_unsync())
}

/// Redirects with 303 See Other after a POST.
pub(super) fn see_other(link: &Link) -> Response<Body> {
    with_header(content(StatusCode::SEE_OTHER, HTML, ""), header::LOCATION, &link.to_string())
}

/// Marks the response as a file download.
pub(super) fn as_attachment(response: Response<Body>, name: &str) -> Response<Body> {
    with_header(response, header::CONTENT_DISPOSITION, &format!("attachment; filename=\"{name}\""))
}

pub(super) fn with_header(mut response: Response<Body>, name: HeaderName, value: &str) -> Response<Body> {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}

fn with_headers(status: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    for (name, value) in SECURITY_HEADERS {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    response
}

/// Sets the session cookie and redirects with a meta refresh. After a link from another site, an HTTP redirect would
/// fail, because the browser would withhold the `SameSite=Strict` cookie.
pub(super) fn start_session(cookie: &str, base_path: &str) -> Response<Body> {
    with_header(page(StatusCode::OK, redirect_page(base_path)), header::SET_COOKIE, cookie)
}

pub(super) fn reject(rejection: Rejection) -> Response<Body> {
    let (status, text) = match rejection {
        Rejection::Host => {
            (StatusCode::MISDIRECTED_REQUEST, "The Host header doesn't match the etcd console's address.")
        }
        Rejection::Origin => (StatusCode::FORBIDDEN, "The etcd console rejects cross-origin requests."),
        Rejection::Token => (
            StatusCode::FORBIDDEN,
            "This URL's token is invalid or already used. Open the latest URL from the terminal.",
        ),
        Rejection::Cookie => (StatusCode::UNAUTHORIZED, "Open the URL that the terminal shows."),
    };
    content(status, "text/plain; charset=utf-8", text)
}
