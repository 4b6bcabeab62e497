//! TCP keepalive. After a host failure or network partition, a connection stays half-open, and a reader would block
//! forever.

use std::time::Duration;

use rustix::io;
use rustix::net::sockopt;
use tokio::net::TcpStream;

/// Idle time before the first probe, and the interval between probes, as in Go. By default, the kernel drops the
/// connection after nine unacknowledged probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);
/// `TCP_USER_TIMEOUT`: how long sent data may stay unacknowledged before the connection is dropped.
const USER_TIMEOUT_MS: u32 = 30_000;

/// Enables keepalive on an accepted connection. A client that is only slow or paused stays connected.
pub fn enable_inbound(stream: &TcpStream) {
    log_error(enable(stream));
}

/// Enables keepalive and `TCP_USER_TIMEOUT` on a dialed connection. Without the latter, the kernel retransmits to a
/// dead server for about 15 minutes.
pub fn enable_outbound(stream: &TcpStream) {
    log_error(enable(stream).and_then(|()| sockopt::set_tcp_user_timeout(stream, USER_TIMEOUT_MS)));
}

fn enable(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)
}

fn log_error(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "failed to set TCP keep-alive");
    }
}
