//! Answers to browsers.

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

use super::guard::Refusal;
use crate::html::Html;
use crate::link::Link;
use crate::page::frame::redirection;

pub(super) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// The kinds of content.
pub(super) const HTML: &str = "text/html; charset=utf-8";
pub(super) const JSON: &str = "application/json";
pub(super) const EVENTS: &str = "text/event-stream";
pub(super) const BYTES: &str = "application/octet-stream";

/// What all answers say to browsers. Pages may only use what the console serves, no other page may show them, and
/// nothing is stored.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action \
         'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    // Without any referrer, browsers would also hide the origin of forms, which the guard checks.
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub(super) fn content(status: StatusCode, kind: &'static str, content: impl Into<Bytes>) -> Response<Body> {
    let body = Full::new(content.into()).map_err(|never: Infallible| -> io::Error { match never {} });
    with_headers(status, kind, body.boxed_unsync())
}

pub(super) fn page(status: StatusCode, page: Html) -> Response<Body> {
    content(status, HTML, page.into_string())
}

/// Answers with everything that the channel receives. An error ends the connection, so that the browser knows that the
/// rest is missing.
pub(super) fn stream(kind: &'static str, content: mpsc::Receiver<io::Result<Bytes>>) -> Response<Body> {
    let frames = ReceiverStream::new(content).map(|chunk| chunk.map(Frame::data));
    with_headers(StatusCode::OK, kind, StreamBody::new(frames).boxed_unsync())
}

/// Makes the browser load another page after a change.
pub(super) fn see(link: &Link) -> Response<Body> {
    with_header(content(StatusCode::SEE_OTHER, HTML, ""), header::LOCATION, &link.to_string())
}

/// Makes the browser store the content in a file.
pub(super) fn as_file(response: Response<Body>, name: &str) -> Response<Body> {
    with_header(response, header::CONTENT_DISPOSITION, &format!("attachment; filename=\"{name}\""))
}

pub(super) fn with_header(mut response: Response<Body>, name: HeaderName, value: &str) -> Response<Body> {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}

fn with_headers(status: StatusCode, kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    for (name, value) in HEADERS {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    response
}

/// Lets the browser in: it stores the cookie, and then loads the pages. A redirection would fail if the link was on a
/// page of another site, because the browser would not send the cookie.
pub(super) fn enter(cookie: &str, folder: &str) -> Response<Body> {
    with_header(page(StatusCode::OK, redirection(folder)), header::SET_COOKIE, cookie)
}

pub(super) fn refuse(refusal: Refusal) -> Response<Body> {
    let (status, text) = match refusal {
        Refusal::Host => (StatusCode::MISDIRECTED_REQUEST, "This isn't an address of the etcd console."),
        Refusal::Origin => (StatusCode::FORBIDDEN, "Another page can't use the etcd console."),
        Refusal::Token => {
            (StatusCode::FORBIDDEN, "This address was used before, or is wrong. The terminal shows the next one.")
        }
        Refusal::Cookie => (StatusCode::UNAUTHORIZED, "Open the address that the terminal shows."),
    };
    content(status, "text/plain; charset=utf-8", text)
}
