//! `quorate-backup record`

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_tls::net::listen;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::flags::{self, BackupArguments};
use crate::changes::ChunkStore;
use crate::manifest::Compression;
use crate::monitor::{ListenError, Monitor, router};
use crate::record::{self, Recorder, RecorderMonitor, Settings};
use crate::report::{Failure, Reason};

/// Longest interval between writes: one hour, as in the operator's `spec.recorder.intervalMs`.
const INTERVAL_MS_MAX: u64 = 3_600_000;

/// Continuously records all writes for point-in-time recovery (PITR)
#[derive(clap::Args)]
pub struct Record {
    #[command(flatten)]
    pub target: BackupArguments,

    /// Milliseconds between writes to the store
    #[arg(long, default_value_t = 3000, value_name = "MS",
          value_parser = clap::value_parser!(u64).range(100..=INTERVAL_MS_MAX))]
    pub interval_ms: u64,

    /// Address for /livez, /readyz, /metrics and /status, over plain HTTP
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<SocketAddr>,

    /// Directory with space for one snapshot, from which changed users and roles are read; default: $TMPDIR or /var/tmp
    #[arg(long, value_name = "DIR")]
    pub spool: Option<PathBuf>,

    /// Don't record users, roles and the policy
    #[arg(long, conflicts_with = "spool")]
    pub keys_only: bool,
}

impl Record {
    /// Records until `stop` is cancelled, then flushes the buffered changes.
    pub async fn run(self, stop: CancellationToken) -> Result<Value, Failure> {
        let Self { target, interval_ms, listen, spool, keys_only } = self;
        let to_error = |error: record::Error| Failure::new(error.reason(), &error);
        let (members, encoding) = (target.members.members()?, target.encoding(Compression::Zstd)?);
        let (keys, store) = (target.access.keys()?, target.open()?);
        let monitor = RecorderMonitor::default();
        if let Some(address) = listen {
            let bound = listen::bind(address, false).map_err(|source| ListenError { address, source });
            let listener = bound.map_err(|error| Failure::new(Reason::InvalidArguments, &error))?;
            // axum retries after errors, so this runs until the process exits.
            tokio::spawn(axum::serve(listener, router(monitor.clone())).into_future());
        }
        let cluster_id = match target.cluster_id {
            Some(cluster_id) => cluster_id,
            None => stop
                .run_until_cancelled(record::cluster_id(&members))
                .await
                .ok_or_else(Failure::stopped)?
                .map_err(to_error)?,
        };
        let chunk_store = ChunkStore::new(store, cluster_id)
            .with_branch(target.branch)
            .with_encryption(encoding.recipients, keys)
            .allow_plaintext(target.allow_plaintext);
        let spool = (!keys_only).then(|| flags::spool_dir(spool));
        let settings = Settings { members, cluster_id, interval: Duration::from_millis(interval_ms), spool };
        Recorder::new(settings, chunk_store, monitor.clone(), stop).run().await.map_err(to_error)?;
        Ok(json!({"recorded": {"clusterId": format!("{cluster_id:x}"), "recordedTo": monitor.status().recorded_to}}))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        record: Record,
    }

    #[test]
    fn interval_flag_accepts_full_range_allowed_by_operator() {
        for interval_ms in [500, 60_001, 3_600_000] {
            let interval = format!("--interval-ms={interval_ms}");
            let cli = Cli::try_parse_from(["record", "--store=file:///a", &interval]).unwrap();
            assert_eq!(cli.record.interval_ms, interval_ms);
        }
    }
}
