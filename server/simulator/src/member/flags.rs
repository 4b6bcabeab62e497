//! The command line of a simulated member.

use std::time::Duration;

use quorate_config::{Command, Config, Sources};

use crate::Id;
use crate::environment::disk::DATA_DIR;
use crate::environment::network::url;

/// etcd's defaults.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Flags of every member.
const BASE_FLAGS: [&str; 2] = ["--snapshot-count=30", "--initial-cluster-state=existing"];
/// So few that some seconds of downtime require a snapshot.
const CATCHUP_ENTRIES: u32 = 12;
/// Enables jobs that are off by default, with short intervals so that they overlap with faults.
const PERIODIC_JOB_FLAGS: [&str; 4] = [
    "--auto-compaction-retention=10s",
    "--corrupt-check-time=7s",
    "--compact-hash-check-time=5s",
    "--feature-gates=CompactHashCheck=true",
];

#[derive(Debug, Clone, Copy)]
pub struct Flags {
    pub heartbeat: Duration,
    pub election: Duration,
    pub has_periodic_jobs: bool,
    /// Whether the member starts on etcd's peer protocol, whose snapshots can't be simulated.
    pub is_takeover: bool,
    pub forces_new_cluster: bool,
    /// The machine whose peer URL the member advertises, if that isn't its own.
    pub advertised: Option<Id>,
}

impl Default for Flags {
    fn default() -> Self {
        Self {
            heartbeat: HEARTBEAT_INTERVAL,
            election: ELECTION_TIMEOUT,
            has_periodic_jobs: false,
            is_takeover: false,
            forces_new_cluster: false,
            advertised: None,
        }
    }
}

/// Returns the name of the members on a machine.
pub fn name(host: Id) -> String {
    format!("member-{host}")
}

impl Flags {
    /// Returns the configuration of a member on a machine.
    pub fn config(self, host: Id) -> Result<Config, String> {
        let mut args = vec![
            format!("--name={}", name(host)),
            format!("--data-dir={DATA_DIR}"),
            format!("--initial-advertise-peer-urls={}", url(self.advertised.unwrap_or(host))),
            format!("--heartbeat-interval={}", self.heartbeat.as_millis()),
            format!("--election-timeout={}", self.election.as_millis()),
            format!("--snapshot-catchup-entries={}", if self.is_takeover { u32::MAX } else { CATCHUP_ENTRIES }),
            format!("--force-new-cluster={}", self.forces_new_cluster),
        ];
        let jobs = PERIODIC_JOB_FLAGS.into_iter().filter(|_| self.has_periodic_jobs);
        args.extend(BASE_FLAGS.into_iter().chain(jobs).map(str::to_owned));
        let sources = Sources {
            args,
            env: Vec::new(),
            read_file: Box::new(|_| Err(std::io::ErrorKind::NotFound.into())),
            default_host: Box::new(|| None),
            exists: Box::new(|_| false),
        };
        match Command::read(&sources) {
            Command::Serve { config, .. } => Ok(*config),
            refused => Err(format!("the server rejects its flags: {refused:?}")),
        }
    }
}
