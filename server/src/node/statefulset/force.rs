//! Recovery from quorum loss. All pods have the same flags, and keep them across restarts, but only one pod may force a
//! new cluster, and only once.
//!
//! A volume records a request before the member acts on it. So a request that was refused or interrupted can't take
//! effect later, when the volume's data may be stale. The other pods wait for the named one, because they could
//! otherwise regain their quorum, and acknowledge writes that it then discards.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_api::waiting::{self, Waiting};
use quorate_config::Config;
use quorate_consensus::{NO_MEMBER, Timing};
use quorate_format::error_chain;
use quorate_member::data_dir::{self, DataDir, database_to_import};
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_telemetry::metrics::Metrics;
use quorate_tls::net::dial::Dialer;

use super::reconcile::Warnings;
use super::{POLL_INTERVAL, Pod, newest, plan};
use crate::node::Error;
use crate::node::security::Security;
use crate::node::sockets::Sockets;

/// Name prefix of the markers of `--recovery-id`. They are outside `member/`, so they outlive a member.
const NAMED_MARKER_PREFIX: &str = "recovery-";
/// Marks that `--force-new-cluster` was set on the previous start.
const UNNAMED_MARKER: &str = "recovery";

pub const ADVICE: &str = "To recover from quorum loss, set the chart's recovery.ordinal and a new recovery.id: see \
                          docs/operate/etcd-chart.md";

impl Pod {
    /// Returns whether this start forces a new cluster.
    pub(super) async fn forces_new_cluster(&self, config: &Config, metrics: &Arc<Metrics>) -> Result<bool, Error> {
        let unnamed_marker = config.data_dir.join(UNNAMED_MARKER);
        if !config.force_new_cluster {
            // Best effort: a leftover marker only makes the pod ignore the flag.
            let _ = fs::remove_file(&unnamed_marker);
            if self.recovery.is_none() {
                return Ok(false);
            }
        }
        let data_dir = DataDir::open(&config.data_dir)?;
        let has_data =
            data_dir.is_initialized() || data_dir.has_store() || database_to_import(&config.data_dir).is_some();
        let named_marker = |id: &str| config.data_dir.join(format!("{NAMED_MARKER_PREFIX}{id}"));
        let forces = match &self.recovery {
            Some((ordinal, id)) if *ordinal != self.ordinal => {
                if has_data && !named_marker(id).exists() {
                    let has_started = async |dial: &Dialer| self.check_started(*ordinal, config, dial).await;
                    wait_with_data(config, metrics, "this pod waits for the pod of --recovery-ordinal", has_started)
                        .await?;
                }
                create_marker(named_marker(id))?;
                false
            }
            Some((_, id)) => {
                let is_new = create_marker(named_marker(id))?;
                if !is_new {
                    tracing::info!(id, "ignoring --recovery-id, because an earlier start has used it");
                } else if !has_data {
                    tracing::error!("--recovery-ordinal names this pod, but it has no data. {ADVICE}");
                }
                is_new && has_data
            }
            None => {
                let is_new = !unnamed_marker.exists() && !data_dir.was_forced();
                is_new && has_data && !data_dir.is_removed() && self.has_only_volume(config, metrics).await?
            }
        };
        if config.force_new_cluster {
            create_marker(unnamed_marker)?;
        }
        if forces {
            // The previous start may have been another recovery.
            data_dir.clear_forced()?;
        } else if config.force_new_cluster {
            tracing::warn!("ignoring --force-new-cluster: it applies once, and to the only pod with data. {ADVICE}");
        }
        Ok(forces)
    }

    /// Fails until a pod responds. It has then recorded the request.
    async fn check_started(&self, ordinal: usize, config: &Config, dial: &Dialer) -> Result<(), String> {
        match self.probe_one(ordinal, dial, Timing::from_config(config).fetch).await {
            plan::PodState::Unreachable => Err(format!(
                "pod {ordinal} doesn't respond. To cancel the recovery, upgrade with \
                 `--set recovery.ordinal=,recovery.id=`, and delete all pods"
            )),
            _ => Ok(()),
        }
    }

    /// Waits until all other pods are empty, or one has data.
    async fn has_only_volume(&self, config: &Config, metrics: &Arc<Metrics>) -> Result<bool, Error> {
        let check = async |dial: &Dialer| self.try_has_only_volume(config, dial).await;
        wait_with_data(config, metrics, "--force-new-cluster waits until all other pods are empty", check).await
    }

    /// The error is the reason to keep waiting.
    async fn try_has_only_volume(&self, config: &Config, dial: &Dialer) -> Result<bool, String> {
        let count = self.scale.get().await.map_err(|error| error_chain(&error))?.pods();
        let pods = self.probe(count, dial, Timing::from_config(config).fetch).await;
        plan::are_others_empty(self.ordinal, &pods).ok_or_else(|| format!("the pods are {pods:x?}. {ADVICE}"))
    }
}

/// Repeats `check` until it succeeds. Meanwhile it shows the other pods that this one has data.
async fn wait_with_data<T>(
    config: &Config,
    metrics: &Arc<Metrics>,
    warning: &'static str,
    check: impl AsyncFn(&Dialer) -> Result<T, String>,
) -> Result<T, Error> {
    let last_entry = newest::route_of_waiting_pod(config);
    let security = Security::load(config)?;
    let sockets = Sockets::bind(config, &security).await?;
    let decided = async {
        let warnings = Warnings::default();
        loop {
            match check(&security.peer_dialer).await {
                Ok(result) => return result,
                Err(reason) => warnings.log(warning, &reason),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let anonymous = ProcessId::new(Identity { cluster_id: 0, member_id: NO_MEMBER });
    let decided = sockets.serve_during(config, metrics, Waiting::Join, decided);
    Ok(waiting::serve_during(decided, sockets.peers.iter(), waiting::peer_handler(anonymous, last_entry)).await)
}

/// Creates a file durably, and returns whether it is new. It is empty, so that it fits on a full disk.
fn create_marker(path: PathBuf) -> Result<bool, data_dir::Error> {
    let dir = path.parent().unwrap_or(Path::new("."));
    match File::create_new(&path).and_then(|file| file.sync_all()).and_then(|()| File::open(dir)?.sync_all()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(source) => Err(data_dir::Error::Write { path, source }),
    }
}
