//! Minimal HTTP/1.0 client for probes.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::Error;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for an HTTP request. It is long because the first profiling request to a server takes seconds, and longer on
/// a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE_BYTES: u64 = 4 << 20;

/// Sends `GET path` and returns the status code and body.
pub async fn get(address: SocketAddr, path: &str) -> Result<(u16, String), Error> {
    send("GET", address, path).await
}

/// Sends `GET path` with a body, and returns the status code and body. etcd's members request hashes from each other in
/// this way.
pub async fn get_with(address: SocketAddr, path: &str, body: &str) -> Result<(u16, String), Error> {
    send_with("GET", address, path, body).await
}

/// Sends a request without a body, and returns the status code and body.
pub async fn send(method: &str, address: SocketAddr, path: &str) -> Result<(u16, String), Error> {
    send_with(method, address, path, "").await
}

async fn send_with(method: &str, address: SocketAddr, path: &str, body: &str) -> Result<(u16, String), Error> {
    let what = format!("{method} http://{address}{path}");
    let timeout_error =
        || Error::Timeout { what: what.clone(), waited_ms: REQUEST_TIMEOUT.as_millis(), last: "no response".into() };
    tokio::time::timeout(REQUEST_TIMEOUT, exchange(method, address, path, body, &what))
        .await
        .map_err(|_| timeout_error())?
}

async fn exchange(
    method: &str,
    address: SocketAddr,
    path: &str,
    body: &str,
    what: &str,
) -> Result<(u16, String), Error> {
    let mut stream = TcpStream::connect(address).await.map_err(Error::io(what))?;
    // HTTP/1.0 responses aren't chunked, so the body needs no decoding.
    let length = if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
    let request = format!("{method} {path} HTTP/1.0\r\nHost: {address}\r\n{length}\r\n{body}");
    stream.write_all(request.as_bytes()).await.map_err(Error::io(what))?;
    let mut response = Vec::new();
    let mut stream = stream.take(MAX_RESPONSE_BYTES);
    // etcd's peer port doesn't always close the connection after a response.
    while !is_complete(&response) && stream.read_buf(&mut response).await.map_err(Error::io(what))? > 0 {}
    let response = String::from_utf8_lossy(&response).into_owned();
    let code = response.split(' ').nth(1).and_then(|code| code.parse().ok());
    match (code, response.split_once("\r\n\r\n")) {
        (Some(code), Some((_, body))) => Ok((code, body.to_owned())),
        _ => Err(Error::Unexpected { what: what.to_owned(), detail: response }),
    }
}

/// Returns an error unless the member reports that it is healthy: it has a leader and can serve a linearizable read.
pub async fn is_healthy(address: SocketAddr) -> Result<(), String> {
    match tokio::time::timeout(PROBE_TIMEOUT, get(address, "/health")).await {
        Ok(Ok((200, body))) if body.contains(r#""health":"true""#) => Ok(()),
        Ok(Ok((code, body))) => Err(format!("{code} {body}")),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response in {PROBE_TIMEOUT:?}")),
    }
}

/// Returns whether the response has as many bytes as its `Content-Length` declares. Without that header, the response
/// ends with the connection.
fn is_complete(response: &[u8]) -> bool {
    let text = String::from_utf8_lossy(response);
    let Some((head, _)) = text.split_once("\r\n\r\n") else { return false };
    let header = |line: &str| {
        line.split_once(": ").filter(|(name, _)| name.eq_ignore_ascii_case("content-length"))?.1.parse().ok()
    };
    let length: Option<usize> = head.lines().find_map(header);
    length.is_some_and(|length| response.len() >= head.len() + 4 + length)
}
