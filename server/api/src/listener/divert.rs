//! Sends gRPC clients to other members, while probes on the same port still get responses.
//!
//! etcd's client balances requests over all ready connections, and doesn't retry a rejected write. For grpc-go, a
//! connection is ready once the server's HTTP/2 SETTINGS have arrived. HTTP clients, such as the kubelet, send their
//! request without waiting for those. So a member that can't serve sends nothing before the first request.
//!
//! The connection stays open, as at an etcd that is starting. Closing it would raise the client's reconnect backoff.

use std::io::Cursor;

use tokio::io::AsyncReadExt;

use super::FIRST_REQUEST_TIMEOUT;
use super::authority::{FRAME_HEADER_BYTES, HEADERS, PREFACE};
use super::socket::Io;

/// Clients send about 100 bytes before their first request.
const MAX_BUFFERED_BYTES: u64 = 4 << 10;

/// Waits until a request begins, and returns the stream with all its input unread. Returns `None` if none arrives.
pub(super) async fn wait_for_request(mut stream: Box<dyn Io>) -> Option<Box<dyn Io>> {
    let deadline = tokio::time::Instant::now() + FIRST_REQUEST_TIMEOUT;
    let (mut limited, mut received) = ((&mut stream).take(MAX_BUFFERED_BYTES), Vec::new());
    while !has_request(&received) {
        let Ok(Ok(1..)) = tokio::time::timeout_at(deadline, limited.read_buf(&mut received)).await else { return None };
    }
    let (reader, writer) = tokio::io::split(stream);
    Some(Box::new(tokio::io::join(Cursor::new(received).chain(reader), writer)))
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
    use tokio::io::AsyncWriteExt;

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
            let served = wait_for_request(Box::new(server)).await;
            assert_eq!(served.is_some(), is_served, "{sent:?}");
            if let Some(mut served) = served {
                let mut read = vec![0; sent.len()];
                served.read_exact(&mut read).await.unwrap();
                assert_eq!(read, sent);
            }
        }
    }
}
