//! Recovery from quorum loss. All pods have the same flags, and keep them across restarts, but only one pod may force a
//! new cluster, and only once.
//!
//! A volume records a request before the member acts on it. So a request that was refused or interrupted can't take
//! effect later, when the volume's data may be stale. The other pods wait for the named one, because they could
//! otherwise regain their quorum, and acknowledge writes that it then discards.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_api::waiting::{self, Waiting};
use quorate_config::Config;
use quorate_consensus::{NO_MEMBER, Timing};
use quorate_member::data_dir::{self, DataDir, database_to_import};
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_telemetry::metrics::Metrics;

use super::reconcile::Warnings;
use super::{POLL_INTERVAL, Pod, newest, plan};
use crate::node::Error;
use crate::node::security::Security;
use crate::node::sockets::Sockets;

/// Name prefix of the markers of `--recovery-id`. They are outside `member/`, so they outlive a member.
const MARKER_PREFIX: &str = "recovery-";

pub const ADVICE: &str = "To recover from quorum loss, set the chart's recovery.ordinal and a new recovery.id: see \
                          docs/operate/etcd-chart.md";

impl Pod {
    /// Returns whether this start forces a new cluster.
    pub(super) async fn forces_new_cluster(&self, config: &Config, metrics: &Arc<Metrics>) -> Result<bool, Error> {
        if config.force_new_cluster {
            tracing::warn!("ignoring --force-new-cluster, because all pods have it. {ADVICE}");
        }
        let Some((ordinal, id)) = &self.recovery else { return Ok(false) };
        let data_dir = DataDir::open(&config.data_dir)?;
        let has_data =
            data_dir.is_initialized() || data_dir.has_store() || database_to_import(&config.data_dir).is_some();
        let marker = config.data_dir.join(format!("{MARKER_PREFIX}{id}"));
        if *ordinal != self.ordinal {
            if has_data && !marker.exists() {
                self.wait_for_start(*ordinal, config, metrics).await?;
            }
            create_marker(marker)?;
            return Ok(false);
        }
        if !create_marker(marker)? {
            tracing::info!(id, "ignoring --recovery-id, because an earlier start has used it");
            return Ok(false);
        }
        if !has_data {
            tracing::error!("--recovery-ordinal names this pod, but it has no data. {ADVICE}");
            return Ok(false);
        }
        // The previous start may have been another recovery.
        data_dir.clear_forced()?;
        Ok(true)
    }

    /// Waits until a pod responds. It has then recorded the request. Meanwhile this pod shows that it has data.
    async fn wait_for_start(&self, ordinal: usize, config: &Config, metrics: &Arc<Metrics>) -> Result<(), Error> {
        let last_entry = newest::route_of_waiting_pod(config);
        let security = Security::load(config)?;
        let sockets = Sockets::bind(config, &security).await?;
        let started = async {
            let (warnings, timeout) = (Warnings::default(), Timing::from_config(config).fetch);
            while self.probe_one(ordinal, &security.peer_dialer, timeout).await == plan::PodState::Unreachable {
                let reason = format!(
                    "pod {ordinal} doesn't respond. To cancel the recovery, upgrade with \
                     `--set recovery.ordinal=,recovery.id=`, and delete all pods"
                );
                warnings.log("this pod waits for the pod of --recovery-ordinal", &reason);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let anonymous = ProcessId::new(Identity { cluster_id: 0, member_id: NO_MEMBER });
        let started = sockets.serve_during(config, metrics, Waiting::Join, started);
        waiting::serve_during(started, sockets.peers.iter(), waiting::peer_handler(anonymous, last_entry)).await;
        Ok(())
    }
}

/// Creates a file durably, and returns whether it is new. It is empty, so that it fits on a full disk.
fn create_marker(path: PathBuf) -> Result<bool, data_dir::Error> {
    let dir = path.parent().unwrap_or(Path::new("."));
    let created = File::options().write(true).create_new(true).mode(0o600).open(&path);
    match created.and_then(|file| file.sync_all()).and_then(|()| File::open(dir)?.sync_all()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(source) => Err(data_dir::Error::Write { path, source }),
    }
}
