//! Limits the size of each read. Otherwise hyper grows an HTTP/1.1 connection's buffer for a large request, and keeps it
//! while the connection is idle.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::socket::Io;

/// hyper doubles a buffer that one read has filled.
const MAX_READ_BYTES: u64 = (32 << 10) - 1;

pub struct ShortReads {
    pub stream: Box<dyn Io>,
}

impl AsyncRead for ShortReads {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut (&mut self.stream).take(MAX_READ_BYTES)).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ShortReads {
    quorate_tls::forward_writes!(stream);

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
