//! openraft's settings.

use openraft::{Config, SnapshotPolicy};

use crate::error::StartError;
use crate::options::Options;
use crate::timing::Timing;

pub fn config(options: &Options) -> Result<Config, StartError> {
    let lease_ms = Timing::new(options.heartbeat, options.election).lease.as_millis() as u64;
    let config = Config {
        cluster_name: format!("{:x}", options.identity.cluster_id),
        heartbeat_interval: options.heartbeat.as_millis() as u64,
        // How long the target of a leadership transfer waits for the leader's last entries.
        election_timeout_min: lease_ms.saturating_sub(1),
        // openraft uses this as the leader lease.
        election_timeout_max: lease_ms,
        // `native::election` decides when to campaign.
        enable_elect: false,
        // A leader without a quorum suspends its heartbeats, appends and snapshots for this long, so that its remaining
        // followers can help elect a new leader.
        quorum_loss_probe_interval: Some(2 * lease_ms),
        // Affects only the campaign after a failed leadership transfer, which must end this leader's term.
        enable_pre_vote: Some(false),
        max_payload_entries: 4096,
        // Commits that wait for the store, without their entries. Beyond this, openraft stops heartbeats and votes. A
        // busy leader with a hung store would reach the default before it can transfer its leadership.
        state_machine_channel_size: Some(64 << 10),
        snapshot_policy: SnapshotPolicy::Never,
        // `native::purge_schedule` requests the purges.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX / 2,
        // For snapshot transfers. Appends have their own backoff, in `transport::network`.
        backoff: Some("50ms 100ms 200ms ..1s".to_owned()),
        ..Config::default()
    };
    config.validate().map_err(|error| StartError::Settings(error.to_string()))
}
