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
/// etcd's timeout for fetching the member list.
pub const SLOW_PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends `GET path` to a peer URL, over TCP or a Unix socket. Returns `None` on an error.
///
/// The connection and the response each get `timeout`. After a TLS handshake, the response gets more: the peer is
/// running, and may be looking up our SANs.
pub async fn get(dial: &Dialer, url: &str, path: &'static str, timeout: Duration) -> Option<Response<Bytes>> {
    let address = Address::parse(url, false).ok()?;
    // etcd's peer port negotiates HTTP/2, but doesn't speak it.
    let stream = dial.clone().with_http1().connect_within(&address, timeout).await.ok()?;
    let timeout = if address.is_tls() { timeout.max(SLOW_PEER_TIMEOUT) } else { timeout };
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

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
    use tokio::net::{TcpListener, UnixListener};

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    /// Serves one request, echoing its request line as the body.
    async fn echo_request_line(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap());
        }
        let line = String::from_utf8(request).unwrap().lines().next().unwrap().to_owned();
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{line}", line.len());
        stream.write_all(response.as_bytes()).await.unwrap();
    }

    #[tokio::test]
    async fn get_works_over_tcp_and_unix_socket() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("localhost:2380");
        let (by_socket, by_port) =
            (UnixListener::bind(&socket).unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let (socket, port) = (format!("unix://{}", socket.display()), by_port.local_addr().unwrap());
        tokio::spawn(async move { echo_request_line(by_socket.accept().await.unwrap().0).await });
        tokio::spawn(async move { echo_request_line(by_port.accept().await.unwrap().0).await });
        for url in [socket, format!("http://{port}")] {
            let response = get(&Dialer::default(), &url, "/members", TEST_TIMEOUT).await.unwrap();
            assert_eq!(response.into_body(), "GET /members HTTP/1.1", "{url}");
        }
        assert!(get(&Dialer::default(), "unix:/nowhere", "/members", TEST_TIMEOUT).await.is_none());
    }
}
