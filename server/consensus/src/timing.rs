//! Peer timeouts. All derive from `--heartbeat-interval` and `--election-timeout`, so that these two flags tune a
//! cluster for any network latency. Ping intervals are capped, because the idle timeouts of NATs and proxies don't
//! grow with the flags.

use std::time::Duration;

use quorate_config::Config;

#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub heartbeat: Duration,
    /// Timeout for connecting to one peer URL, including the TLS handshake.
    pub connect: Duration,
    /// Timeout of single round-trip RPCs, such as vote requests. Equals the election timeout.
    pub rpc: Duration,
    /// The leader lease. Followers reject other candidates for this long after a leader's RPC, and the leader accepts
    /// proposals for this long after a quorum's acknowledgement. It expires just before followers campaign, or they
    /// would get no votes.
    pub lease: Duration,
    /// Timeout for a probe's connection, and for its response. Equals etcd's peer dial timeout.
    pub fetch: Duration,
    /// How long an unresponsive peer keeps its connections and counts as active, since it may only be waiting for its
    /// disk.
    pub inactivity: Duration,
    /// Interval between checks of a connection whose silent loss would stall requests.
    pub ping: Duration,
    /// Interval between pings that only keep a connection open. etcd pings its streams about as often.
    pub keepalive: Duration,
    /// How long an unresponsive peer keeps its reserve connection, or in a mixed cluster its streams.
    pub reserve: Duration,
    /// A snapshot transfer is aborted after this long without progress.
    pub snapshot_stall: Duration,
}

impl Timing {
    pub fn from_config(config: &Config) -> Self {
        Self::new(config.heartbeat_interval, config.election_timeout)
    }

    pub fn new(heartbeat: Duration, election: Duration) -> Self {
        Self {
            heartbeat,
            connect: election,
            rpc: election,
            lease: election * 9 / 10,
            fetch: Duration::from_secs(1) + election,
            // etcd's five seconds, or more with a long election timeout.
            inactivity: Duration::from_secs(5).max(2 * election),
            ping: election.min(Duration::from_secs(1)),
            keepalive: Duration::from_secs(2),
            reserve: Duration::from_secs(30).max(4 * election),
            snapshot_stall: Duration::from_secs(60).max(10 * election),
        }
    }
}
