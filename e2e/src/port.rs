//! Reserves ports, so that no other process takes them before a member listens on them, or while the member is down.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, getsockname, socket_with, sockopt};

use crate::Error;

/// A port of 127.0.0.1 that is reserved as long as this value exists.
///
/// The socket is bound with `SO_REUSEADDR` and never listens. Linux then allows another socket with `SO_REUSEADDR` to
/// listen on the port, and the listeners of Go and tokio set this option. But Linux doesn't choose the port when a
/// process requests any free port, either with `bind(0)` or for an outgoing connection.
#[derive(Debug)]
pub struct Port {
    number: u16,
    _held: OwnedFd,
}

impl Port {
    /// Reserves a free port.
    pub fn reserve() -> Result<Port, Error> {
        Self::try_reserve()
            .map_err(|errno| Error::Io { what: "reserving a port of 127.0.0.1".into(), source: errno.into() })
    }

    fn try_reserve() -> rustix::io::Result<Port> {
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0))?;
        let address = SocketAddr::try_from(getsockname(&socket)?)?;
        Ok(Port { number: address.port(), _held: socket })
    }

    pub fn number(&self) -> u16 {
        self.number
    }

    /// Returns `127.0.0.1:number`.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.number))
    }

    /// Returns `http://127.0.0.1:number`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_port_can_be_bound_repeatedly() {
        let port = Port::reserve().unwrap();
        for _ in 0..2 {
            std::net::TcpListener::bind(port.address()).unwrap();
        }
    }

    #[test]
    fn reserved_ports_are_unique() {
        let ports: Vec<Port> = (0..200).map(|_| Port::reserve().unwrap()).collect();
        let mut numbers: Vec<u16> = ports.iter().map(Port::number).collect();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), ports.len());
    }
}
