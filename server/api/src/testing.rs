//! Helpers for tests: listeners on Unix sockets, and an HTTP/2 connection whose frames the test holds back.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, pending};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use quorate_config::Url;
use quorate_telemetry::traffic::Totals;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use super::listener::{Listener, Options};

/// Bytes that an HTTP/2 client sends before its first frame.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// HTTP/2 frame types.
pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const RESET: u8 = 3;

/// URI that echoes the request body, frame by frame.
pub const WATCH: &str = "http://member/watch";
/// URI that never responds. [`QUICK`] responds immediately.
pub const SLOW: &str = "http://member/slow";
pub const QUICK: &str = "http://member/quick";

type BodyFrame = Result<Frame<Bytes>, Infallible>;

/// Creates a request. Its body consists of everything sent on the channel, and ends when the sender is dropped.
pub fn request(uri: &str) -> (mpsc::Sender<BodyFrame>, Request<StreamBody<ReceiverStream<BodyFrame>>>) {
    let (sender, parts) = mpsc::channel(1);
    (sender, Request::post(uri).body(StreamBody::new(ReceiverStream::new(parts))).unwrap())
}

pub fn options() -> Options {
    Options {
        max_concurrent_streams: u32::MAX,
        keepalive_interval: None,
        keepalive_timeout: Duration::from_secs(20),
        reuse_port: false,
        drain_timeout: Duration::ZERO,
    }
}

/// Starts a listener on a Unix domain socket in `dir`, and connects to it.
pub async fn connect(dir: &Path) -> UnixStream {
    let socket = dir.join("socket");
    let url = Url::parse(&format!("unix://{}", socket.display())).unwrap();
    let listener = Listener::bind_all(&[url], None, &options()).await.unwrap().remove(0);
    tokio::spawn(listener.serve(handle, Arc::new(Semaphore::new(1)), Arc::<Totals>::default, CancellationToken::new()));
    UnixStream::connect(&socket).await.unwrap()
}

fn handle(
    request: Request<hyper::body::Incoming>,
    _: &Totals,
) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
    Box::pin(async move {
        match request.uri().path() {
            "/slow" => pending().await,
            "/quick" => Ok(Response::new(Body::empty())),
            _ => Ok(Response::new(Body::new(request.into_body()))),
        }
    })
}

/// Reads frames until `count` of them were of type `kind`, and returns the bytes of all frames read.
pub async fn read_frames(from: &mut (impl AsyncRead + Unpin), kind: u8, mut count: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while count > 0 {
        let start = bytes.len();
        bytes.resize(start + 9, 0);
        from.read_exact(&mut bytes[start..]).await.unwrap();
        let length = u32::from_be_bytes([0, bytes[start], bytes[start + 1], bytes[start + 2]]);
        count -= usize::from(bytes[start + 3] == kind);
        bytes.resize(start + 9 + length as usize, 0);
        from.read_exact(&mut bytes[start + 9..]).await.unwrap();
    }
    bytes
}

/// Forwards all bytes from `from` to `to` in the background, including the end of the stream.
pub fn spawn_copy(mut from: impl AsyncRead + Unpin + Send + 'static, mut to: impl AsyncWrite + Unpin + Send + 'static) {
    tokio::spawn(async move {
        // Ignore errors: if the connection fails, the test's client notices it.
        let _ = tokio::io::copy(&mut from, &mut to).await;
        let _ = to.shutdown().await;
    });
}

/// Returns a Unix socket in this directory, and its listener.
pub async fn listen_in(dir: &Path) -> (PathBuf, Vec<Listener>) {
    let socket = dir.join("socket");
    let url = Url::parse(&format!("unix://{}", socket.display())).unwrap();
    (socket, Listener::bind_all(&[url], None, &options()).await.unwrap())
}

/// Sends a GET request with this content type, and returns the response.
pub async fn http_get(socket: &Path, path: &str, kind: &str) -> String {
    let mut stream = UnixStream::connect(socket).await.unwrap();
    let request = format!("GET {path} HTTP/1.0\r\nHost: member\r\nContent-Type: {kind}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}
