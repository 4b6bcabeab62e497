//! Host resolution and TCP dialing.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::dial::{Error, Resolution};
use super::{keepalive, resolver};

/// Happy Eyeballs delay before the host's next address is dialed in parallel, as in Go.
const FALLBACK_DELAY: Duration = Duration::from_millis(300);

/// Returns the addresses of a host.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    resolve(host, port, Resolution::Current).await
}

/// Like [`lookup`], with a choice of what happens while DNS fails.
pub async fn resolve(host: &str, port: u16, resolution: Resolution) -> io::Result<Vec<SocketAddr>> {
    let mut found = match (host.parse(), resolution) {
        (Ok(ip), _) | (_, Resolution::Fixed(ip)) => return Ok(vec![SocketAddr::new(ip, port)]),
        (_, Resolution::Current) => resolver::SYSTEM.current(host).await,
        (_, Resolution::LastKnown) => resolver::SYSTEM.last_known(host).await,
    };
    found.iter_mut().flatten().for_each(|address| address.set_port(port));
    with_localhost_fallback(host, port, found)
}

/// Falls back to 127.0.0.1 if `localhost` doesn't resolve, as in a container without `/etc/hosts`.
fn with_localhost_fallback(host: &str, port: u16, found: io::Result<Vec<SocketAddr>>) -> io::Result<Vec<SocketAddr>> {
    if found.is_err() && host == "localhost" { Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]) } else { found }
}

/// Connects to a host, from the source address `local` if given.
pub async fn connect(host: &str, port: u16, local: Option<IpAddr>, resolution: Resolution) -> Result<TcpStream, Error> {
    let found = resolve(host, port, resolution).await.map_err(Error::Lookup)?;
    let usable: Vec<SocketAddr> =
        found.into_iter().filter(|address| local.is_none_or(|local| local.is_ipv4() == address.is_ipv4())).collect();
    match (usable.is_empty(), local) {
        (true, Some(local)) => {
            let reason = format!("{host} has no address that {local} could connect to");
            Err(Error::Connect(io::Error::other(reason)))
        }
        _ => connect_any(usable, local).await.map_err(Error::Connect),
    }
}

/// Races staggered connection attempts, so that a blackholed address delays the next one only briefly. Returns the
/// first connection, or the first error if all fail.
async fn connect_any(addresses: Vec<SocketAddr>, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut addresses = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = None;
    loop {
        let next = addresses.next();
        let delay = if next.is_some() { FALLBACK_DELAY } else { Duration::MAX };
        attempts.extend(next.map(|address| open(address, local)));
        match timeout(delay, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => failure = failure.or(Some(error)),
            Ok(None) => return Err(failure.unwrap_or_else(|| io::Error::other("the host has no address"))),
            Err(_) => {}
        }
    }
}

async fn open(address: SocketAddr, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(local) = local {
        socket.bind((local, 0).into())?;
    }
    let stream = socket.connect(address).await?;
    // Disables Nagle's algorithm: a small request must not wait until the server has acknowledged the previous one.
    stream.set_nodelay(true)?;
    keepalive::enable_outbound(&stream);
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use rustix::net::sockopt;
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn localhost_resolves_without_dns() {
        let unknown = || Err(io::Error::other("no name server"));
        let loopback = SocketAddr::from(([127, 0, 0, 1], 2380));
        assert_eq!(with_localhost_fallback("localhost", 2380, unknown()).unwrap(), [loopback]);
        assert!(with_localhost_fallback("m1.example", 2380, unknown()).is_err());
        let found = vec![SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], 2380))];
        assert_eq!(with_localhost_fallback("localhost", 2380, Ok(found.clone())).unwrap(), found);
    }

    #[tokio::test]
    async fn connect_binds_given_source_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        for local in ["127.0.0.2", "127.0.0.3"].map(|local| local.parse::<IpAddr>().unwrap()) {
            let (opened, accepted) =
                tokio::join!(connect("127.0.0.1", port, Some(local), Resolution::Current), listener.accept());
            drop(opened.unwrap());
            assert_eq!(accepted.unwrap().1.ip(), local);
        }
        let refused = io::Error::from(
            connect("127.0.0.1", port, Some("::1".parse().unwrap()), Resolution::Current).await.unwrap_err(),
        );
        assert!(refused.to_string().contains("127.0.0.1 has no address that ::1 could connect to"), "{refused}");
    }

    #[tokio::test]
    async fn connect_sets_nodelay_keepalive_and_user_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream =
            connect("127.0.0.1", listener.local_addr().unwrap().port(), None, Resolution::Current).await.unwrap();
        assert!(stream.nodelay().unwrap());
        assert!(sockopt::socket_keepalive(&stream).unwrap());
        assert_eq!(sockopt::tcp_user_timeout(&stream).unwrap(), 30_000);
    }

    /// A headless Service may still resolve to a pod on a dead node.
    #[tokio::test]
    async fn connect_skips_unresponsive_and_refusing_addresses() {
        let full = TcpSocket::new_v4().unwrap();
        full.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let unresponsive = full.local_addr().unwrap();
        let _full = full.listen(0).unwrap();
        // Fill the accept queue, so that the kernel drops further SYNs.
        let _waiting = TcpStream::connect(unresponsive).await.unwrap();
        // A bound socket that doesn't listen reserves the port and refuses connections.
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let refusing = closed.local_addr().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let serving = listener.local_addr().unwrap();
        let opened =
            timeout(Duration::from_secs(30), connect_any(vec![unresponsive, refusing, serving], None)).await.unwrap();
        assert_eq!(opened.unwrap().peer_addr().unwrap(), serving);
        let refused = connect_any(vec![refusing], None).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
}
