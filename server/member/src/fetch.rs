//! A minimal HTTP `GET` client for the other members' peer ports.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::{Dialer, Stream};

const BODY_BYTES_MAX: usize = 1 << 20;

/// Sends `GET path` to a peer URL, over TCP or a Unix socket. Returns `None` on an error.
///
/// The connection and the response each get `timeout`, because each may wait for DNS: the peer looks up our SANs after
/// the TLS handshake.
pub async fn get(dial: &Dialer, url: &str, path: &'static str, timeout: Duration) -> Option<Response<Bytes>> {
    let address = Address::parse(url, false).ok()?;
    // etcd's peer port negotiates HTTP/2, but doesn't speak it.
    let stream = dial.clone().with_http1().connect_within(&address, timeout).await.ok()?;
    let request = Request::get(path).header(header::HOST, address.uri().authority()?.as_str());
    tokio::time::timeout(timeout, exchange(stream, request.body(Empty::new()).ok()?)).await.ok()?
}

async fn exchange(stream: Stream, request: Request<Empty<Bytes>>) -> Option<Response<Bytes>> {
    let (mut requests, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
    // It ends when `requests` and the response are dropped.
    tokio::spawn(connection);
    let (head, body) = requests.send_request(request).await.ok()?.into_parts();
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await.ok()?;
    Some(Response::from_parts(head, body.to_bytes()))
}
