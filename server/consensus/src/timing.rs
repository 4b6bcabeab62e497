//! The time limits between members. All follow from `--heartbeat-interval` and `--election-timeout`, so that these two flags adapt a
//! cluster to any distance.

use std::time::Duration;

use quorate_config::Config;

#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub heartbeat: Duration,
    /// Longest time for connecting to one of a member's addresses, with the TLS handshake.
    pub connect: Duration,
    /// Longest time for a vote request and for other calls of one round trip. It equals the election timeout.
    pub call: Duration,
    /// Longest time for a request on a new connection. It is etcd's time limit for dialling a peer.
    pub fetch: Duration,
    /// Time for which a member that doesn't answer keeps its connections and counts as active, because it may be waiting for its disk.
    pub silence: Duration,
    /// Longest time without progress before a snapshot transfer is ended.
    pub snapshot_stall: Duration,
}

impl Timing {
    pub fn of(config: &Config) -> Self {
        Self::new(config.heartbeat_interval, config.election_timeout)
    }

    pub fn new(heartbeat: Duration, election: Duration) -> Self {
        Self {
            heartbeat,
            connect: election,
            call: election,
            fetch: Duration::from_secs(1) + election,
            // etcd's five seconds, unless the flags allow a longer silence.
            silence: Duration::from_secs(5).max(2 * election),
            snapshot_stall: Duration::from_secs(60).max(10 * election),
        }
    }
}
