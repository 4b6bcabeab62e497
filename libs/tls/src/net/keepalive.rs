//! TCP keepalive. After a host failure or network partition, a connection stays half-open, and a reader would block
//! forever.

use std::time::Duration;

use rustix::io;
use rustix::net::sockopt;
use tokio::net::TcpStream;

/// Idle time before the first probe, and the interval between probes, as in Go. By default, the kernel drops the
/// connection after nine unacknowledged probes.
const INTERVAL: Duration = Duration::from_secs(15);
/// `TCP_USER_TIMEOUT`: how long sent data may stay unacknowledged before the connection is dropped.
const SILENCE_MS: u32 = 30_000;

/// Enables keepalive on an accepted connection. A client that is only slow or paused stays connected.
pub fn from_client(stream: &TcpStream) {
    log(ask(stream));
}

/// Enables keepalive and `TCP_USER_TIMEOUT` on a dialed connection. Without the latter, the kernel retransmits to a
/// dead server for about 15 minutes.
pub fn to_server(stream: &TcpStream) {
    log(ask(stream).and_then(|()| sockopt::set_tcp_user_timeout(stream, SILENCE_MS)));
}

fn ask(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, INTERVAL)
}

fn log(set: io::Result<()>) {
    if let Err(error) = set {
        tracing::debug!(%error, "failed to set TCP keep-alive");
    }
}
