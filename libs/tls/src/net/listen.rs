//! Listening TCP sockets.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// Largest number of connections that wait in the kernel to be accepted.
const BACKLOG: u32 = 4096;

/// Listens on an address. As in Go, `0.0.0.0` and `[::]` mean all addresses of IPv4 and IPv6. If the machine has no IPv6, or if something
/// listens on this port of an IPv6 address, `0.0.0.0` means those of IPv4 alone.
pub fn bind(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    if address.ip().is_unspecified() {
        let of_both = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port());
        if let Ok(bound) = open(of_both, true, reuse_port) {
            return Ok(bound);
        }
    }
    // With `net.ipv6.bindv6only=1`, the system takes `[::]` for the addresses of IPv6 alone.
    open(address, false, reuse_port)
}

fn open(address: SocketAddr, takes_ipv4_too: bool, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if takes_ipv4_too {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    socket.set_reuseaddr(true)?;
    if reuse_port {
        socket.set_reuseport(true)?;
    }
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Accepts a connection, and returns the client's address. If the client uses IPv4, so does the address.
pub async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, remote) = listener.accept().await?;
    let remote = match remote.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::new(ip.into(), remote.port()),
        // This keeps the zone of the address.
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
    async fn the_unspecified_address_accepts_ipv4() {
        assert_unspecified_address_accepts(Ipv4Addr::LOCALHOST.into()).await;
    }

    #[tokio::test]
    #[ignore = "needs ipv6"]
    async fn the_unspecified_address_accepts_ipv6() {
        assert_unspecified_address_accepts(Ipv6Addr::LOCALHOST.into()).await;
    }

    /// A program may listen on `[::1]:2379` and on `0.0.0.0:2379`, each with its own settings.
    #[tokio::test]
    #[ignore = "needs ipv6"]
    async fn an_address_of_ipv6_that_is_in_use_leaves_those_of_ipv4() {
        let first = TcpListener::bind("[::1]:0").await.unwrap();
        let port = first.local_addr().unwrap().port();
        let listener = bind(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port), false).unwrap();
        assert!(listener.local_addr().unwrap().is_ipv4());
    }

    /// On a machine with `net.ipv6.bindv6only=1`, a program may also listen on `127.0.0.1:2379` and on `[::]:2379`.
    #[tokio::test]
    async fn an_address_of_ipv4_that_is_in_use_leaves_those_of_ipv6_if_the_system_separates_them() {
        let separates = std::fs::read_to_string("/proc/sys/net/ipv6/bindv6only").is_ok_and(|text| text.trim() == "1");
        let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = first.local_addr().unwrap().port();
        assert_eq!(bind(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port), false).is_ok(), separates);
    }

    #[tokio::test]
    async fn a_port_that_is_in_use_is_refused() {
        let first = bind("0.0.0.0:0".parse().unwrap(), false).unwrap();
        let again = bind(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), first.local_addr().unwrap().port()), false);
        assert_eq!(again.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
