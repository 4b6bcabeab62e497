//! Listening TCP sockets.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// Length of the kernel's accept queue.
const BACKLOG: u32 = 4096;

/// Binds a listener. As in Go, `0.0.0.0` and `[::]` are dual-stack. `0.0.0.0` falls back to an IPv4-only socket if the
/// host has no IPv6, or if the port is in use on an IPv6 address.
pub fn bind(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    if address.ip().is_unspecified() {
        let wildcard = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port());
        if let Ok(bound) = open(wildcard, true, reuse_port) {
            return Ok(bound);
        }
    }
    // With `net.ipv6.bindv6only=1`, this binds `[::]` for IPv6 only.
    open(address, false, reuse_port)
}

fn open(address: SocketAddr, dual_stack: bool, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if dual_stack {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    socket.set_reuseaddr(true)?;
    if reuse_port {
        socket.set_reuseport(true)?;
    }
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Accepts a connection. An IPv4-mapped client address is converted to IPv4.
pub async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, remote) = listener.accept().await?;
    let remote = match remote.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::new(ip.into(), remote.port()),
        // Keep the IPv6 scope ID.
        IpAddr::V6(_) => remote,
    };
    Ok((stream, remote))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    async fn assert_unspecified_address_accepts(ip: IpAddr) {
        let listener = bind("0.0.0.0:0".parse().unwrap(), false).unwrap();
        let port = listener.local_addr().unwrap().port();
        let (opened, accepted) = tokio::join!(TcpStream::connect((ip, port)), accept(&listener));
        assert_eq!((opened.is_ok(), accepted.unwrap().1.ip()), (true, ip));
    }

    #[tokio::test]
    async fn wildcard_listener_accepts_ipv4() {
        assert_unspecified_address_accepts(Ipv4Addr::LOCALHOST.into()).await;
    }

    #[tokio::test]
    #[ignore = "needs ipv6"]
    async fn wildcard_listener_accepts_ipv6() {
        assert_unspecified_address_accepts(Ipv6Addr::LOCALHOST.into()).await;
    }

    /// A process may listen on `[::1]:2379` and on `0.0.0.0:2379`, each with its own settings.
    #[tokio::test]
    #[ignore = "needs ipv6"]
    async fn wildcard_falls_back_to_ipv4_when_ipv6_port_is_in_use() {
        let first = TcpListener::bind("[::1]:0").await.unwrap();
        let port = first.local_addr().unwrap().port();
        let listener = bind(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port), false).unwrap();
        assert!(listener.local_addr().unwrap().is_ipv4());
    }

    /// On a machine with `net.ipv6.bindv6only=1`, a process may also listen on `127.0.0.1:2379` and on `[::]:2379`.
    #[tokio::test]
    async fn ipv6_wildcard_needs_bindv6only_to_bind_port_used_by_ipv4() {
        let is_v6_only = std::fs::read_to_string("/proc/sys/net/ipv6/bindv6only").is_ok_and(|text| text.trim() == "1");
        let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = first.local_addr().unwrap().port();
        assert_eq!(bind(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port), false).is_ok(), is_v6_only);
    }

    #[tokio::test]
    async fn bind_fails_when_port_is_in_use() {
        let first = bind("0.0.0.0:0".parse().unwrap(), false).unwrap();
        let again = bind(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), first.local_addr().unwrap().port()), false);
        assert_eq!(again.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
