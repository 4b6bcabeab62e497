//! Accepts HTTP/2 requests whose `:authority` isn't a valid URI authority, as grpc-go does.
//!
//! gRPC clients send their dial target there: etcdctl 3.4 a whole URL, others the path of a Unix socket. h2 resets such
//! streams, and has no option to allow them. So the value is overwritten before h2 reads it.
//!
//! The replacement has the same encoded length, which keeps the framing intact. Decoded, it may be shorter than a
//! Huffman-coded original. h2 then evicts entries from its HPACK table later than the client, which changes no index.
//!
//! A gRPC connection has one authority. If the first is valid, the rest of the connection isn't inspected.

use std::borrow::Cow;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use http::uri::Authority;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const FRAME_HEADER_BYTES: usize = 9;
/// The default `SETTINGS_MAX_FRAME_SIZE`. h2 rejects larger frames.
const MAX_FRAME_BYTES: usize = 16 << 10;
pub(super) const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// Index of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: usize = 1;
/// Flag in the first byte of an HPACK string.
const HUFFMAN: u8 = 0x80;
/// HPACK's canonical Huffman code (RFC 7541, appendix B): the symbols with codes of 1 to 13 bits, in code order. No
/// valid authority has a symbol with a longer code.
const SYMBOLS_BY_LENGTH: [&[u8]; 13] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
];

/// Stream that replaces an invalid `:authority` with underscores.
pub(crate) struct LenientAuthority<S> {
    stream: S,
    state: State,
    /// Bytes that were received but not yet returned: at most one frame and one read.
    buffer: BytesMut,
    /// Length of the buffer's prefix that may be returned.
    inspected: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Preface,
    FirstRequest,
    /// The client repeats its invalid authority whenever its HPACK table has evicted it.
    Replacing,
    PassThrough,
}

impl<S> LenientAuthority<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, state: State::Preface, buffer: BytesMut::new(), inspected: 0 }
    }

    /// Inspects the next part of the buffer and returns its length, or `None` if more input is needed.
    fn inspect_next(&mut self) -> Option<usize> {
        let rest = &mut self.buffer[self.inspected..];
        let (state, length) = match self.state {
            State::PassThrough => return (!rest.is_empty()).then_some(rest.len()),
            State::Preface if rest.starts_with(PREFACE) => (State::FirstRequest, PREFACE.len()),
            State::Preface if PREFACE.starts_with(rest) => return None,
            State::Preface => (State::PassThrough, 0),
            State::FirstRequest | State::Replacing => inspect_frame(self.state, rest)?,
        };
        self.state = state;
        Some(length)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LenientAuthority<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.inspected == 0 {
            let before = buf.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            if this.state == State::PassThrough || buf.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            this.buffer.extend_from_slice(&buf.filled()[before..]);
            buf.set_filled(before);
            while let Some(length) = this.inspect_next() {
                this.inspected += length;
            }
        }
        let length = this.inspected.min(buf.remaining());
        buf.put_slice(&this.buffer[..length]);
        this.buffer.advance(length);
        this.inspected -= length;
        if this.buffer.is_empty() {
            // Idle connections keep no allocation.
            this.buffer = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LenientAuthority<S> {
    quorate_tls::forward_writes!(stream);

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Inspects the frame at the start of `bytes`. Returns the next state and the number of bytes inspected, or `None` if
/// the frame is incomplete.
fn inspect_frame(state: State, bytes: &mut [u8]) -> Option<(State, usize)> {
    let (&mut [high, middle, low, kind, flags, ..], rest) = bytes.split_first_chunk_mut::<FRAME_HEADER_BYTES>()?;
    let length = u32::from_be_bytes([0, high, middle, low]) as usize;
    if length > MAX_FRAME_BYTES {
        return Some((State::PassThrough, 0));
    }
    let (payload, end) = (rest.get_mut(..length)?, FRAME_HEADER_BYTES + length);
    if kind != HEADERS {
        return Some((state, end));
    }
    let block_start = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
    let authority = payload.get_mut(block_start..).and_then(find_authority);
    match authority.filter(|value| value.decode().is_none_or(|value| Authority::try_from(&*value).is_err())) {
        Some(invalid) => {
            *invalid.first_byte &= !HUFFMAN;
            invalid.data.fill(b'_');
            Some((State::Replacing, end))
        }
        None if state == State::FirstRequest => Some((State::PassThrough, end)),
        None => Some((state, end)),
    }
}

/// Returns the literal value of `:authority` in an HPACK block (RFC 7541, section 6).
fn find_authority(mut block: &mut [u8]) -> Option<Literal<'_>> {
    loop {
        let (prefix_mask, has_literal) = match *block.first()? {
            // An indexed field.
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            // A table size update.
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        let (_, index) = take_integer(&mut block, prefix_mask)?;
        if has_literal {
            let is_authority = match index {
                0 => Literal::take(&mut block)?.decode().is_some_and(|name| *name == *b":authority"),
                _ => index == AUTHORITY_INDEX,
            };
            let value = Literal::take(&mut block)?;
            if is_authority {
                return Some(value);
            }
        }
    }
}

/// Consumes an HPACK integer. Returns its first byte, which also holds flags, and its value.
fn take_integer<'a>(block: &mut &'a mut [u8], prefix_mask: u8) -> Option<(&'a mut u8, usize)> {
    let first_byte = block.split_off_first_mut()?;
    let mut value = usize::from(*first_byte & prefix_mask);
    if value < usize::from(prefix_mask) {
        return Some((first_byte, value));
    }
    for shift in [0, 7, 14, 21] {
        let byte = *block.split_off_first_mut()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((first_byte, value));
        }
    }
    None
}

/// An HPACK string.
struct Literal<'a> {
    first_byte: &'a mut u8,
    data: &'a mut [u8],
}

impl<'a> Literal<'a> {
    fn take(block: &mut &'a mut [u8]) -> Option<Self> {
        let (first_byte, length) = take_integer(block, !HUFFMAN)?;
        Some(Self { first_byte, data: block.split_off_mut(..length)? })
    }

    /// Returns `None` if a symbol isn't in [`SYMBOLS_BY_LENGTH`].
    fn decode(&self) -> Option<Cow<'_, [u8]>> {
        if *self.first_byte & HUFFMAN == 0 {
            return Some(Cow::Borrowed(self.data));
        }
        let mut decoded = Vec::new();
        // `rank` is the distance of the bits read so far from the first code of their length.
        let (mut length, mut rank) = (0, 0);
        for bit in self.data.iter().flat_map(|byte| (0..8).rev().map(move |at| (byte >> at) & 1)) {
            let symbols = SYMBOLS_BY_LENGTH.get(length)?;
            rank = 2 * rank + usize::from(bit);
            decoded.extend(symbols.get(rank));
            (length, rank) = rank.checked_sub(symbols.len()).map_or((0, 0), |beyond| (length + 1, beyond));
        }
        Some(Cow::Owned(decoded))
    }
}

#[cfg(test)]
mod tests {
    use hyper::client::conn::http2;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::testing::{DATA, read_frames, request};

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// Returns what the server reads if `sent` arrives in pieces of `piece_bytes`.
    async fn received(sent: &[u8], piece_bytes: usize) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(piece_bytes);
        let (mut server, mut received) = (LenientAuthority::new(server), Vec::new());
        tokio::try_join!(async move { client.write_all(sent).await }, server.read_to_end(&mut received)).unwrap();
        received
    }

    #[tokio::test]
    async fn invalid_authority_is_replaced_in_every_request_and_encoding() {
        let long = |byte| [&b"\x01\x7f\x01"[..], &[byte; 128]].concat();
        let cases: [(u8, &[u8], &[u8]); 6] = [
            (0, b"\x83\x44\x02/a\x41\x0ahttp://a:1\x86", b"\x83\x44\x02/a\x41\x0a__________\x86"),
            (0, b"\x40\x0a:authority\x05a%2Fb", b"\x40\x0a:authority\x05_____"),
            (0, b"\x3f\xe1\x1f\x11\x03#[a", b"\x3f\xe1\x1f\x11\x03___"),
            // `////` in the Huffman code.
            (0, b"\x41\x83\x61\x86\x18", b"\x41\x03___"),
            (0, &long(b'/'), &long(b'_')),
            (PADDED | PRIORITY, b"\x01\0\0\0\0\x10\x41\x01/\0", b"\x01\0\0\0\0\x10\x41\x01_\0"),
        ];
        for (flags, sent, expected) in cases {
            let connection = |block| {
                let (literal, indexed) = (frame(HEADERS, flags, block), frame(HEADERS, 0, b"\xbe"));
                [PREFACE, &literal, &frame(DATA, 0, sent), &indexed, &literal].concat()
            };
            for piece_bytes in [1, 7, 4096] {
                assert_eq!(received(&connection(sent), piece_bytes).await, connection(expected));
            }
        }
    }

    #[tokio::test]
    async fn other_connections_pass_through() {
        let valid = [PREFACE, &frame(HEADERS, 0, b"\x41\x03a:1"), b"rest"].concat();
        let oversized = [PREFACE, b"\xff\xff\xff\x01\0\0\0\0\x01\x41\x01/"].concat();
        for sent in [&b"PUT / HTTP/1.0\n\n"[..], &valid, &oversized] {
            for piece_bytes in [1, 4096] {
                assert_eq!(received(sent, piece_bytes).await, sent);
            }
        }
    }

    #[tokio::test]
    async fn every_valid_character_decodes_as_h2_encodes_it() {
        let authority = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~!$&'()*+,;=%20@[::1]:2379";
        let (client, mut server) = tokio::io::duplex(4096);
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(client)).await.unwrap();
        tokio::spawn(connection);
        let _response = sender.send_request(request(&format!("http://{authority}/")).1);
        server.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
        let mut frames = read_frames(&mut server, HEADERS, 1).await;
        while frames[3] != HEADERS {
            frames.drain(..FRAME_HEADER_BYTES + usize::from(frames[2]));
        }
        let found = find_authority(&mut frames[FRAME_HEADER_BYTES..]).unwrap();
        assert_ne!(*found.first_byte & HUFFMAN, 0);
        assert_eq!(found.decode().unwrap(), authority.as_bytes());
    }

    #[test]
    fn malformed_header_block_is_left_to_h2() {
        let mut random = StdRng::seed_from_u64(0);
        for _ in 0..100_000 {
            let block: [u8; 32] = random.random();
            let mut sent = frame(HEADERS, random.random(), &block[..random.random_range(0..32)]);
            assert_eq!(inspect_frame(State::Replacing, &mut sent), Some((State::Replacing, sent.len())));
        }
    }
}
