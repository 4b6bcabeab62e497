//! Tells whether a peer URL leads to this process. A copy of a member's data directory may run at other addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use quorate_config::{Config, Url};

/// Returns whether the others reach this process when they call a member with these URLs, as far as its flags show.
pub async fn is_called_here(config: &Config, peer_urls: &[Url], listens_at: impl AsyncFn(&Url) -> bool) -> bool {
    for url in peer_urls {
        if config.advertise_peer_urls.contains(url) || listens_at(url).await {
            return true;
        }
    }
    false
}

/// Returns whether this process listens at `url`. Also true if its host name has no address at present.
pub async fn listens_at(url: &Url, listening: &[Url]) -> bool {
    if url.is_socket() {
        return listening.contains(url);
    }
    let Ok(addresses) = tokio::net::lookup_host((url.host(), url.port())).await else { return true };
    let mut addresses = addresses.peekable();
    let is_ours = |address: SocketAddr| {
        listening.iter().any(|own| own.port() == address.port()) && is_of_this_machine(address.ip())
    };
    addresses.peek().is_none() || addresses.any(is_ours)
}

/// Returns whether `ip` is an address of this machine. If so, the system also chooses it as the source of a connection to it.
/// Connecting a UDP socket sends nothing.
fn is_of_this_machine(ip: IpAddr) -> bool {
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let way = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((ip, 9))?;
        socket.local_addr()
    });
    way.is_ok_and(|from| from.ip() == ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_address_that_this_process_listens_at_leads_back() {
        let parse = |url: &str| Url::parse(url).unwrap();
        let listening = [parse("http://0.0.0.0:2380")];
        for (url, expected) in
            [("http://127.0.0.1:2380", true), ("http://localhost:2380", true), ("http://127.0.0.1:2381", false)]
        {
            assert_eq!(listens_at(&parse(url), &listening).await, expected, "{url}");
        }
    }
}
