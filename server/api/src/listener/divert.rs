//! Sends gRPC clients to other members, while probes on the same port still get responses.
//!
//! etcd's client balances requests over all ready connections, and doesn't retry a rejected write. For grpc-go, a
//! connection is ready once the server's HTTP/2 SETTINGS have arrived. HTTP clients, such as the kubelet, send their
//! request without waiting for those. So a member that can't serve sends nothing before the first request.
//!
//! The connection stays open, as at an etcd that is starting. It ends with SETTINGS and GOAWAY, after which grpc-go
//! reconnects at once. Without SETTINGS, it would count a failed attempt and back off for up to two minutes.

use std::io::{self, Cursor};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::FIRST_REQUEST_TIMEOUT;
use super::authority::{FRAME_HEADER_BYTES, HEADERS, PREFACE};
use super::socket::Io;

/// Clients send about 100 bytes before their first request.
const MAX_BUFFERED_BYTES: usize = 4 << 10;
/// A SETTINGS frame that allows no streams, so that the client keeps its requests for the next connection.
const NO_STREAMS: &[u8] = &[0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0];
/// A GOAWAY frame without an error or a processed stream.
const GOAWAY: &[u8] = &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
/// How long a silent client can delay the member's start.
const GOAWAY_TIMEOUT: Duration = Duration::from_millis(250);

/// Waits until a request begins, and returns the stream with all its input unread. Returns `None` if none arrives
/// before the timeout or `stop`.
pub(super) async fn wait_for_request(mut stream: Box<dyn Io>, stop: &CancellationToken) -> Option<Box<dyn Io>> {
    let mut received = Vec::new();
    let request = timeout(FIRST_REQUEST_TIMEOUT, read_until(&mut stream, &mut received, has_request));
    let Some(Ok(read)) = stop.run_until_cancelled(request).await else {
        // The connection ends either way.
        let _ = timeout(GOAWAY_TIMEOUT, go_away(stream, received)).await;
        return None;
    };
    read.ok()?;
    let (reader, writer) = tokio::io::split(stream);
    Some(Box::new(tokio::io::join(Cursor::new(received).chain(reader), writer)))
}

async fn go_away(mut stream: Box<dyn Io>, mut received: Vec<u8>) -> io::Result<()> {
    read_until(&mut stream, &mut received, |received| received.starts_with(PREFACE)).await?;
    stream.write_all(&[NO_STREAMS, GOAWAY].concat()).await?;
    stream.shutdown().await?;
    // Unread input would cause a TCP reset, which can discard the frames.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

async fn read_until(stream: &mut Box<dyn Io>, received: &mut Vec<u8>, is_done: fn(&[u8]) -> bool) -> io::Result<()> {
    let mut limited = stream.take((MAX_BUFFERED_BYTES - received.len()) as u64);
    while !is_done(received) {
        if limited.read_buf(received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

fn has_request(received: &[u8]) -> bool {
    let Some(mut frames) = received.strip_prefix(PREFACE) else { return !PREFACE.starts_with(received) };
    while let [high, middle, low, kind, ..] = *frames {
        if kind == HEADERS {
            return true;
        }
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        frames = frames.get(FRAME_HEADER_BYTES + length..).unwrap_or_default();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: &[u8] = &[0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 1, 0, 0];

    #[tokio::test(start_paused = true)]
    async fn connection_is_served_only_after_request_begins() {
        for (sent, is_served) in [
            (b"POST /v3/kv/put".to_vec(), true),
            ([PREFACE, SETTINGS, &[0, 0, 1, HEADERS, 5, 0, 0, 0, 1, 0x82]].concat(), true),
            (PREFACE[..5].to_vec(), false),
            ([PREFACE, SETTINGS].concat(), false),
            ([PREFACE, &SETTINGS.repeat(1000), &[0, 0, 1, HEADERS]].concat(), false),
        ] {
            let (mut client, server) = tokio::io::duplex(1 << 20);
            client.write_all(&sent).await.unwrap();
            let served = wait_for_request(Box::new(server), &CancellationToken::new()).await;
            assert_eq!(served.is_some(), is_served, "{sent:?}");
            if let Some(mut served) = served {
                let mut read = vec![0; sent.len()];
                served.read_exact(&mut read).await.unwrap();
                assert_eq!(read, sent);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn held_connection_ends_with_settings_and_goaway() {
        let stopped = CancellationToken::new();
        stopped.cancel();
        for stop in [stopped, CancellationToken::new()] {
            let (mut client, server) = tokio::io::duplex(1 << 10);
            client.write_all(&[PREFACE, SETTINGS].concat()).await.unwrap();
            assert!(wait_for_request(Box::new(server), &stop).await.is_none());
            let mut read = Vec::new();
            client.read_to_end(&mut read).await.unwrap();
            assert_eq!(read, [NO_STREAMS, GOAWAY].concat());
        }
    }
}
