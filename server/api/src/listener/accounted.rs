//! A client connection whose memory counts for an [`Account`].

use std::io::{IoSlice, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::socket::Io;
use crate::memory::Account;

/// hyper doubles an HTTP/1.1 connection's buffer when one read fills it, and keeps it while the connection is idle.
const MAX_READ_BYTES: u64 = (32 << 10) - 1;

pub struct Accounted {
    pub stream: Box<dyn Io>,
    pub account: Arc<Account>,
}

impl Accounted {
    fn count_sent(&self, bytes: usize) -> usize {
        self.account.sent_bytes.fetch_add(bytes, Relaxed);
        bytes
    }
}

impl AsyncRead for Accounted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        Pin::new(&mut (&mut self.stream).take(MAX_READ_BYTES)).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Accounted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data).map_ok(|bytes| self.count_sent(bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, data).map_ok(|bytes| self.count_sent(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
