//! TCP keep-alive. If a machine fails or the network is cut, neither side closes the connection, and a side that only waits for data
//! would wait for ever. The kernel therefore asks the other side regularly whether it is still there.

use std::time::Duration;

use rustix::io;
use rustix::net::sockopt;
use tokio::net::TcpStream;

/// Idle time before the first question, and time between two questions; Go's value. The connection ends after nine questions
/// without a response, unless the system is configured otherwise.
const INTERVAL: Duration = Duration::from_secs(15);
/// Time after which a connection to a server ends if the server acknowledges nothing.
const SILENCE_MS: u32 = 30_000;

/// Ends the connection when the client has vanished. A client that is only slow or paused keeps it.
pub fn from_client(stream: &TcpStream) {
    log(ask(stream));
}

/// Ends the connection when the server has vanished, also if data is on its way. The kernel would otherwise repeat this data for
/// about 15 minutes.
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
