//! Calls over a WebSocket. The client's messages are the JSON body of the call, and each line of the response is one
//! message. In a browser, this is the only way to stream requests.
//!
//! etcd serves WebSockets with grpc-websocket-proxy. As there, the token goes in a cookie or the subprotocol, because
//! browsers can't set headers for a WebSocket.

use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{Sink, SinkExt, StreamExt};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message, Utf8Bytes};
use tokio_util::sync::CancellationToken;

use super::call::ResponseBody;
use super::json_body::JsonBody;
use super::objects::Chunks;
use super::responses;
use super::service::Gateway;
use crate::admin;
use crate::listener::Remote;

/// Name of the cookie that contains the token.
const TOKEN_COOKIE: &str = "token";
/// Word before the token in `Sec-WebSocket-Protocol`.
const BEARER: &str = "Bearer";
/// The only WebSocket protocol version (RFC 6455).
const VERSION: &str = "13";
/// Capacity of the inbound message queue. When it is full, the server stops reading (backpressure).
const INBOUND_CAPACITY: usize = 1;
const MAX_FRAME_BYTES: usize = 256 << 10;
/// Timeout for sending the close frame during shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

type Socket = WebSocketStream<TokioIo<Upgraded>>;

pub fn is_upgrade(headers: &HeaderMap) -> bool {
    header_contains(headers, header::CONNECTION, "upgrade") && header_contains(headers, header::UPGRADE, "websocket")
}

/// Returns true if a comma-separated header contains `word`, ignoring case.
fn header_contains(headers: &HeaderMap, name: header::HeaderName, word: &str) -> bool {
    let lists = headers.get_all(name);
    lists
        .iter()
        .filter_map(|list| list.to_str().ok())
        .any(|list| list.split(',').any(|listed| listed.trim().eq_ignore_ascii_case(word)))
}

/// Accepts the upgrade to a WebSocket. The call is served after the upgrade.
pub fn accept(gateway: Gateway, mut request: Request) -> Response {
    if request.method() != Method::GET {
        return refuse(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    }
    let headers = request.headers();
    let is_current = headers.get(header::SEC_WEBSOCKET_VERSION).is_some_and(|version| version == VERSION);
    let (Some(key), true) = (headers.get(header::SEC_WEBSOCKET_KEY), is_current) else {
        return refuse(StatusCode::BAD_REQUEST, "Bad Request");
    };
    let mut response_headers = HeaderMap::new();
    if let Ok(accepted) = HeaderValue::try_from(derive_accept_key(key.as_bytes())) {
        response_headers.insert(header::SEC_WEBSOCKET_ACCEPT, accepted);
    }
    response_headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    response_headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    if protocol(headers).is_some_and(|protocol| protocol.starts_with(BEARER)) {
        response_headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    let upgrade = hyper::upgrade::on(&mut request);
    let (request, _) = request.into_parts();
    let tasks = gateway.upgraded().clone();
    quorate_machine::threads::spawn_movable(tasks.track_future(async move {
        let abort =
            request.extensions.get::<Remote>().and_then(|remote| Some(remote.connection.as_ref()?.abort.clone()));
        if let Some(Err(error)) = abort.unwrap_or_default().run_until_cancelled(serve(gateway, upgrade, &request)).await
        {
            tracing::debug!(error = &error as &dyn std::error::Error, "a WebSocket ended with an error");
        }
    }));
    let mut response = Response::new(axum::body::Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *response.headers_mut() = response_headers;
    response
}

fn refuse(code: StatusCode, text: &str) -> Response {
    let mut response = admin::plain_error(code, text);
    response.headers_mut().insert(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static(VERSION));
    response
}

fn protocol(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::SEC_WEBSOCKET_PROTOCOL).and_then(|protocol| protocol.to_str().ok())
}

/// Returns the token from the cookie, or from `Sec-WebSocket-Protocol`, which then has the form `Bearer, TOKEN`.
pub fn token(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.trim().split_once('='));
    let cookie = pairs.find(|(name, _)| *name == TOKEN_COOKIE).map(|(_, value)| value);
    cookie.or_else(|| Some(protocol(headers)?.split_once("Bearer,")?.1.trim_matches(' ')))
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("failed to upgrade the connection to a WebSocket")]
    Upgrade(#[from] hyper::Error),
    #[error("failed to send or receive a message")]
    Message(#[from] tungstenite::Error),
}

/// Serves the call until it has ended, the client has disconnected, or the server stops.
async fn serve(gateway: Gateway, upgrade: OnUpgrade, request: &Parts) -> Result<(), Error> {
    let stream = TokioIo::new(upgrade.await?);
    let limit = Some(gateway.object_limit_bytes());
    let config = WebSocketConfig::default().max_message_size(limit).max_frame_size(limit);
    let (mut outgoing, incoming) = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await.split();

    let mut headers = HeaderMap::new();
    if let Some(token) =
        token(&request.headers).and_then(|token| HeaderValue::try_from(format!("{BEARER} {token}")).ok())
    {
        headers.insert(header::AUTHORIZATION, token);
    }
    let (messages, body) = mpsc::channel(INBOUND_CAPACITY);
    let body: Chunks = Box::pin(ReceiverStream::new(body).map(Ok));
    let call = async {
        // The upgrade request is a GET, but calls are always a POST.
        match gateway.call(&Method::POST, request, &headers, body).await {
            Ok(response) => send(&mut outgoing, response.body).await,
            Err(status) => send_text(&mut outgoing, responses::error_body(&status, gateway.error_format())).await,
        }
    };
    let close_code = tokio::select! {
        sent = call => {
            sent?;
            CloseCode::Normal
        }
        received = receive(incoming, messages) => match received {
            Ok(()) => return Ok(()),
            Err(error) => error_close_code(&error).ok_or(error)?,
        },
        () = gateway.stop().cancelled() => CloseCode::Away,
    };
    close(&mut outgoing, close_code, gateway.stop()).await
}

/// Sends the close frame. A client that doesn't read it can't block shutdown.
async fn close(
    outgoing: &mut (impl Sink<Message, Error = tungstenite::Error> + Unpin),
    close_code: CloseCode,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let timed_out = async {
        stop.cancelled().await;
        tokio::time::sleep(CLOSE_TIMEOUT).await;
    };
    tokio::select! {
        sent = outgoing.send(Message::Close(Some(CloseFrame { code: close_code, reason: Utf8Bytes::default() }))) => Ok(sent?),
        () = timed_out => Ok(()),
    }
}

/// Returns the close code for a client that has violated the protocol, or `None` if the connection has failed.
fn error_close_code(error: &tungstenite::Error) -> Option<CloseCode> {
    match error {
        tungstenite::Error::Protocol(_) => Some(CloseCode::Protocol),
        tungstenite::Error::Capacity(_) => Some(CloseCode::Size),
        tungstenite::Error::Utf8(_) => Some(CloseCode::Invalid),
        _ => None,
    }
}

/// Passes the client's messages to the call until the client disconnects. Reading continues after the call has stopped
/// accepting messages, because this is how a disconnect is detected.
async fn receive(mut incoming: SplitStream<Socket>, to: mpsc::Sender<Bytes>) -> Result<(), tungstenite::Error> {
    while let Some(message) = incoming.next().await {
        match message? {
            Message::Text(text) => drop(to.send(text.into()).await),
            Message::Binary(bytes) => drop(to.send(bytes).await),
            Message::Close(_) => break,
            Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => {}
        }
    }
    Ok(())
}

async fn send(outgoing: &mut SplitSink<Socket, Message>, body: ResponseBody) -> Result<(), tungstenite::Error> {
    match body {
        ResponseBody::Message(JsonBody::Buffered(message)) => send_text(outgoing, message).await,
        ResponseBody::Message(JsonBody::Chunked(mut chunks)) => {
            let mut kind = Data::Text;
            while let Some(chunk) = chunks.next().await {
                // An error closes the connection within the message.
                let chunk = chunk.map_err(std::io::Error::other)?;
                outgoing.send(Message::Frame(Frame::message(chunk, OpCode::Data(kind), false))).await?;
                kind = Data::Continue;
            }
            outgoing.send(Message::Frame(Frame::message(Bytes::new(), OpCode::Data(kind), true))).await
        }
        ResponseBody::Lines(mut lines) => {
            while let Some(line) = lines.next().await {
                send_text(outgoing, line.text.slice(..line.text.len() - 1)).await?;
            }
            Ok(())
        }
    }
}

/// Sends one message in frames of limited size. The socket copies each frame into a buffer that never shrinks.
async fn send_text<S: Sink<Message> + Unpin>(outgoing: &mut S, mut json: Bytes) -> Result<(), S::Error> {
    let mut kind = Data::Text;
    while !json.is_empty() {
        let data = json.split_to(json.len().min(MAX_FRAME_BYTES));
        outgoing.send(Message::Frame(Frame::message(data, OpCode::Data(kind), json.is_empty()))).await?;
        kind = Data::Continue;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(header::HeaderName, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect()
    }

    #[tokio::test]
    async fn stalled_websocket_client_does_not_block_shutdown() {
        let (server, _client) = tokio::io::duplex(1);
        let mut socket = WebSocketStream::from_raw_socket(server, Role::Server, None).await;
        let stop = CancellationToken::new();
        stop.cancel();
        let closed = tokio::time::timeout(30 * CLOSE_TIMEOUT, close(&mut socket, CloseCode::Away, &stop)).await;
        assert!(closed.unwrap().is_ok());
    }

    #[test]
    fn websocket_upgrade_needs_connection_and_upgrade_headers() {
        let upgrade = headers(&[(header::CONNECTION, "keep-alive, Upgrade"), (header::UPGRADE, "WebSocket")]);
        assert!(is_upgrade(&upgrade));
        assert!(!is_upgrade(&headers(&[(header::UPGRADE, "websocket")])));
        assert!(!is_upgrade(&headers(&[(header::CONNECTION, "upgrade"), (header::UPGRADE, "h2c")])));
    }

    #[test]
    fn token_is_read_from_cookie_or_subprotocol() {
        for (input, expected) in [
            (vec![(header::SEC_WEBSOCKET_PROTOCOL, "Bearer, t.1")], Some("t.1")),
            (vec![(header::SEC_WEBSOCKET_PROTOCOL, "Bearer,t.1")], Some("t.1")),
            (vec![(header::SEC_WEBSOCKET_PROTOCOL, "chat")], None),
            (vec![(header::COOKIE, "a=b; token=t.2"), (header::SEC_WEBSOCKET_PROTOCOL, "Bearer, t.1")], Some("t.2")),
            (vec![], None),
        ] {
            assert_eq!(token(&headers(&input)), expected, "{input:?}");
        }
    }

    #[tokio::test]
    async fn large_message_is_sent_in_limited_frames() {
        let (server, client) = tokio::io::duplex(4 * MAX_FRAME_BYTES);
        let config = WebSocketConfig::default().max_frame_size(Some(MAX_FRAME_BYTES));
        let mut server = WebSocketStream::from_raw_socket(server, Role::Server, None).await;
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, Some(config)).await;
        let text = "€".repeat(MAX_FRAME_BYTES);
        send_text(&mut server, text.clone().into()).await.unwrap();
        assert!(client.next().await.unwrap().unwrap() == Message::text(text));
    }
}
