//! The signals that end a measurement.

use quorate_e2e::Error;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// While this exists, the signals don't kill the process, so that it can remove its members and their data.
pub struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
}

impl Interrupts {
    pub fn listen() -> Result<Interrupts, Error> {
        let listen = |kind| signal(kind).map_err(Error::io("handling signals"));
        Ok(Interrupts { interrupt: listen(SignalKind::interrupt())?, terminate: listen(SignalKind::terminate())? })
    }

    /// Returns the name of the next signal, which may have arrived before the call.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "Ctrl-C",
            _ = self.terminate.recv() => "SIGTERM",
        }
    }
}
