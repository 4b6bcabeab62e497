//! A simulated TCP socket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Network;

/// One end of a simulated TCP connection. Dropping it closes the connection.
pub struct Socket {
    network: Network,
    connection: u64,
    /// 0 for the client end, 1 for the server end.
    side: usize,
    is_shut_down: bool,
}

impl Socket {
    pub(super) fn new(network: Network, connection: u64, side: usize) -> Self {
        Self { network, connection, side, is_shut_down: false }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (read, writer) = self.network.0.lock().read(self.connection, self.side, buffer, context.waker());
        if let Some(writer) = writer {
            writer.wake();
        }
        read.map(Ok)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.network.0.lock().write(self.connection, self.side, bytes, context.waker())
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !std::mem::replace(&mut self.is_shut_down, true) {
            self.network.0.lock().shut_down(self.connection, self.side);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // Bind the closed connection to a variable, so that it is dropped after the network's lock is released.
        let _closed = self.network.0.lock().close(self.connection, self.side);
    }
}
