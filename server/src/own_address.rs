//! Checks whether a peer URL points to this process. If not, it may be running on a copy of the member's data
//! directory.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use quorate_config::{Config, Url};

/// Returns whether this process advertises or listens at any of `peer_urls`.
pub async fn serves_peer_urls(config: &Config, peer_urls: &[Url], listens_at: impl AsyncFn(&Url) -> bool) -> bool {
    for url in peer_urls {
        if config.advertise_peer_urls.contains(url) || listens_at(url).await {
            return true;
        }
    }
    false
}

/// Returns whether this process listens at `url`. Also true if the host name doesn't resolve.
pub async fn listens_at(url: &Url, listening: &[Url]) -> bool {
    if url.is_unix() {
        return listening.contains(url);
    }
    let Ok(addresses) = quorate_tls::lookup(url.host(), url.port()).await else { return true };
    let is_ours =
        |address: SocketAddr| listening.iter().any(|own| own.port() == address.port()) && is_local_ip(address.ip());
    addresses.is_empty() || addresses.into_iter().any(is_ours)
}

/// Returns whether `ip` is a local address, by checking that the OS picks it as the source address for reaching it.
/// Connecting a UDP socket sends no packet.
fn is_local_ip(ip: IpAddr) -> bool {
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((ip, 9))?;
        socket.local_addr()
    });
    source.is_ok_and(|from| from.ip() == ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn listens_at_requires_local_address_and_matching_port() {
        let parse = |url: &str| Url::parse(url).unwrap();
        let listening = [parse("http://0.0.0.0:2380")];
        for (url, expected) in
            [("http://127.0.0.1:2380", true), ("http://localhost:2380", true), ("http://127.0.0.1:2381", false)]
        {
            assert_eq!(listens_at(&parse(url), &listening).await, expected, "{url}");
        }
    }
}
