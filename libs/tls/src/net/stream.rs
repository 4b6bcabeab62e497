//! A transport-independent connection to a server.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::certificate::rejection::Role;
use crate::handshake;

/// Byte stream that carries a connection.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// Connection over TCP or a Unix socket, with or without TLS.
pub struct Stream {
    pub(crate) io: Box<dyn Io>,
    /// Whether the peer is an HTTP proxy, which needs absolute URLs in requests.
    pub(crate) is_proxied: bool,
    /// Whether ALPN selected HTTP/2.
    pub(crate) negotiated_h2: bool,
    /// The source address, before any NAT. `None` unless the connection uses TCP.
    pub local_ip: Option<IpAddr>,
}

impl Stream {
    pub(crate) fn plain(io: Box<dyn Io>) -> Self {
        Self { io, is_proxied: false, negotiated_h2: false, local_ip: None }
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        let connected = Connected::new().proxy(self.is_proxied);
        if self.negotiated_h2 { connected.negotiated_h2() } else { connected }
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf).map_err(|error| handshake::explain_error(Role::Client, error))
    }
}

/// Delegates all `AsyncWrite` methods except `poll_shutdown` to a field. It needs `io`, `Pin`, `Context` and `Poll` in
/// scope.
#[macro_export]
macro_rules! forward_writes {
    ($field:ident) => {
        fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.$field).poll_write(cx, buf)
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bufs: &[io::IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.$field).poll_write_vectored(cx, bufs)
        }

        fn is_write_vectored(&self) -> bool {
            self.$field.is_write_vectored()
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.$field).poll_flush(cx)
        }
    };
}

impl AsyncWrite for Stream {
    forward_writes!(io);

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
