//! Listening sockets: TCP and Unix domain sockets.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use quorate_config::Url;
use quorate_tls::net::{keepalive, listen};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::Error;

/// First byte of a TLS handshake. No HTTP request begins with it.
const TLS_HANDSHAKE_BYTE: u8 = 0x16;
const MAX_UNSENT_BYTES: u32 = 256 << 10;
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);

/// Byte stream of a connection: TCP, a Unix domain socket, or TLS over either.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Io for T {}

pub enum Socket {
    Tcp(TcpListener),
    /// Field order matters: unlink the file before closing the socket. Afterwards, the path could belong to another
    /// process.
    Unix {
        _file: SocketFile,
        socket: UnixListener,
    },
}

/// Path of a Unix domain socket. Dropping it deletes the file.
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // The file may already have been deleted.
        let _ = fs::remove_file(&self.0);
    }
}

pub enum Incoming {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Incoming {
    /// Linux would take megabytes that the client doesn't read. They count for the cgroup, delay the connection's small
    /// responses, and hide a slow reader's progress.
    pub fn limit_unsent_data(&self) {
        if let Self::Tcp(stream) = self
            && let Err(error) = socket2::SockRef::from(stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES)
        {
            tracing::debug!(%error, "failed to set TCP_NOTSENT_LOWAT");
        }
    }

    pub fn boxed(self) -> Box<dyn Io> {
        match self {
            Self::Tcp(stream) => Box::new(stream),
            Self::Unix(stream) => Box::new(stream),
        }
    }
}

impl Socket {
    pub async fn bind(url: &Url, reuse_port: bool) -> Result<Self, Error> {
        let failed = |source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => Error::InUse { url: url.to_string(), source },
            _ => Error::Bind { url: url.to_string(), source },
        };
        if url.is_unix() {
            let path = PathBuf::from(url.host());
            if has_listener(&path).await {
                return Err(failed(rustix::io::Errno::ADDRINUSE.into()));
            }
            // Remove a stale socket file, as etcd does.
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
                _ => {}
            }
            let socket = UnixListener::bind(&path).map_err(failed)?;
            return Ok(Self::Unix { _file: SocketFile(path), socket });
        }
        listen::bind(resolve(url).await?, reuse_port).map(Self::Tcp).map_err(failed)
    }

    /// Accepts a connection. The address is `None` for a Unix domain socket.
    pub async fn accept(&self) -> io::Result<(Incoming, Option<SocketAddr>)> {
        match self {
            Self::Tcp(socket) => {
                let (stream, remote) = listen::accept(socket).await?;
                // Disable Nagle's algorithm: a small response must not wait until the client has acknowledged the
                // previous one.
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%error, "failed to set TCP_NODELAY");
                }
                keepalive::enable_inbound(&stream);
                Ok((Incoming::Tcp(stream), Some(remote)))
            }
            Self::Unix { socket, .. } => Ok((Incoming::Unix(socket.accept().await?.0), None)),
        }
    }
}

/// Returns whether a process is listening on a Unix socket. The file's existence doesn't prove this, because a killed
/// process leaves it behind.
async fn has_listener(path: &Path) -> bool {
    match UnixStream::connect(path).await {
        Ok(_) => true,
        // `WouldBlock` means that there is a listener whose backlog is full.
        Err(error) => error.kind() == io::ErrorKind::WouldBlock,
    }
}

/// Returns true if the connection begins with a TLS handshake. The first byte remains readable.
pub async fn is_tls(stream: &TcpStream) -> bool {
    let mut first = [0];
    let peeked = tokio::time::timeout(FIRST_BYTE_TIMEOUT, stream.peek(&mut first)).await;
    matches!(peeked, Ok(Ok(1))) && first[0] == TLS_HANDSHAKE_BYTE
}

async fn resolve(url: &Url) -> Result<SocketAddr, Error> {
    // As in Go, a port alone stands for all addresses of this machine.
    if url.host().is_empty() {
        return Ok((Ipv4Addr::UNSPECIFIED, url.port()).into());
    }
    let failed = |source| Error::Resolve { url: url.to_string(), source };
    let addresses = quorate_tls::lookup(url.host(), url.port()).await.map_err(failed)?;
    addresses.into_iter().next().ok_or_else(|| failed(io::Error::from(io::ErrorKind::NotFound)))
}

#[cfg(test)]
mod tests {
    use rustix::net::sockopt;

    use super::*;

    /// Without keepalive, a vanished client would hold its connection slot and watches until the server stops.
    #[tokio::test]
    async fn accepted_connection_has_tcp_keepalive() {
        let socket = Socket::bind(&Url::parse("http://127.0.0.1:0").unwrap(), false).await.unwrap();
        let Socket::Tcp(listener) = &socket else { panic!() };
        let address = listener.local_addr().unwrap();
        let (client, accepted) = tokio::join!(TcpStream::connect(address), socket.accept());
        let (Ok(_client), Ok((Incoming::Tcp(stream), _))) = (client, accepted) else { panic!() };
        assert!(sockopt::socket_keepalive(&stream).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&stream).unwrap(), Duration::from_secs(15));
    }

    #[tokio::test]
    async fn wildcard_socket_reports_ipv4_client_address_unmapped() {
        for host in ["0.0.0.0", ""] {
            let socket = Socket::bind(&Url::parse(&format!("http://{host}:0")).unwrap(), false).await.unwrap();
            let Socket::Tcp(listener) = &socket else { panic!() };
            let address = (Ipv4Addr::LOCALHOST, listener.local_addr().unwrap().port());
            let (client, accepted) = tokio::join!(TcpStream::connect(address), socket.accept());
            assert_eq!(accepted.unwrap().1.unwrap(), client.unwrap().local_addr().unwrap(), "{host:?}");
        }
    }

    #[tokio::test]
    async fn unix_socket_file_is_replaced_only_when_stale() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("member.sock");
        let url = Url::parse(&format!("unix://{}", path.display())).unwrap();
        // Simulate the stale socket file of a killed process.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        assert!(path.exists());
        let running = Socket::bind(&url, false).await.unwrap();
        let refused = Socket::bind(&url, false).await.err().unwrap();
        assert!(
            matches!(&refused, Error::InUse { source, .. } if source.kind() == io::ErrorKind::AddrInUse),
            "{refused}"
        );
        let _client = UnixStream::connect(&path).await.unwrap();
        running.accept().await.unwrap();
        drop(running);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn limited_socket_takes_little_that_its_client_does_not_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let accepted = Incoming::Tcp(listener.accept().await.unwrap().0);
        accepted.limit_unsent_data();
        let written = tokio::io::AsyncWriteExt::write(&mut accepted.boxed(), &vec![0; 8 << 20]).await.unwrap();
        assert!(written < 1 << 20, "{written}");
    }
}
