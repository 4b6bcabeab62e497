//! `etcd statefulset`: runs a member as a pod of a StatefulSet, without an operator. `charts/etcd` uses it, and
//! docs/adr/0018-members-follow-the-statefulset.md explains the design.
//!
//! | module | purpose |
//! |---|---|
//! | [`plan`] | the decisions: how an empty pod starts, and which membership changes are due |
//! | [`command`], [`pattern`] | the flags, and the mapping between ordinals and peer URLs |
//! | [`kubernetes`] | the client of the Kubernetes API, which has the replica count |
//! | [`join`] | the start of a pod without data |
//! | [`earlier_data`] | keeps empty pods from starting beside the PVCs or backups of an earlier cluster |
//! | [`reconcile`] | the leader's loop, and the delayed shutdown of a pod that is scaled away |
//! | [`force`], [`newest`] | recovery from quorum loss, by the pod with the newest data and once |
//! | [`siblings`] | keeps a pod from serving while the StatefulSet has two clusters |
//! | [`root`] | enables authentication, and applies changes of the root password |
//! | [`job`] | the chart's Jobs, which generate its Secrets and report its backups |

mod command;
mod earlier_data;
mod force;
mod job;
mod join;
mod kubernetes;
mod newest;
mod pattern;
mod plan;
mod reconcile;
mod root;
mod siblings;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use command::Arguments;
use futures::future::{LocalBoxFuture, OptionFuture};
pub use job::Job;
use kubernetes::{Kubernetes, Scale};
use pattern::UrlPattern;
use quorate_api::client;
use quorate_api::waiting::Waiting;
use quorate_config::{Config, url};
use quorate_consensus as consensus;
use quorate_telemetry as telemetry;
use quorate_telemetry::metrics::Metrics;
use root::{PasswordFile, PasswordSync};
use siblings::Siblings;
use tokio_util::sync::CancellationToken;

use super::host::Host;
use super::sockets::Sockets;
use super::{ExitReason, root_password};
use crate::recovery::Recovery;

/// Interval between the checks of a pod that is joining or leaving.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--initial-advertise-peer-urls must be one URL that matches --peer-url-pattern, but it is {0}")]
    PeerUrl(String),
    #[error(transparent)]
    Recovery(#[from] newest::Refusal),
    #[error(transparent)]
    Password(#[from] root_password::Error),
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::Error),
    #[error("cannot move aside the data of the removed member in {}", path.display())]
    Quarantine { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Member(#[from] super::Error),
}

/// Runs the pod's member until `stop` is cancelled or a component fails.
///
/// The future is boxed, so that it is compiled once in this crate, and not again in the binary.
pub fn run(
    arguments: Arguments,
    mut config: Config,
    metrics: Arc<Metrics>,
    log: telemetry::Handle,
    stop: CancellationToken,
) -> LocalBoxFuture<'static, Result<ExitReason, Error>> {
    Box::pin(async move {
        let pod = Pod::new(arguments, &config)?;
        let Some(forces) = stop.run_until_cancelled(pod.forces_new_cluster(&config, &metrics)).await else {
            return Ok(ExitReason::Stopped);
        };
        config.force_new_cluster = forces?;
        if !config.force_new_cluster {
            join::quarantine_if_removed(&config)
                .map_err(|source| Error::Quarantine { path: config.data_dir.clone(), source })?;
        } else {
            let Some(refusal) = stop.run_until_cancelled(pod.compare_logs(&config, &metrics)).await else {
                return Ok(ExitReason::Stopped);
            };
            if let Some(refusal) = refusal? {
                return Err(refusal.into());
            }
        }
        Ok(super::run_in(Some(&pod), config, metrics, log, stop).await?)
    })
}

/// The pod that this process runs in.
pub struct Pod {
    ordinal: usize,
    urls: UrlPattern,
    stateful_set: String,
    kubernetes: Kubernetes,
    config_map: Option<String>,
    root_password: Option<PasswordFile>,
    /// `--recovery-ordinal` and `--recovery-id`.
    recovery: Option<(usize, String)>,
}

impl Pod {
    fn new(arguments: Arguments, config: &Config) -> Result<Self, Error> {
        let advertised = url::join(&config.advertise_peer_urls);
        Ok(Self {
            ordinal: arguments.peer_url_pattern.ordinal(&advertised).ok_or(Error::PeerUrl(advertised))?,
            stateful_set: arguments.name,
            kubernetes: Kubernetes::new(arguments.connection)?,
            config_map: arguments.config_map,
            root_password: arguments.root_password_file.map(PasswordFile::new).transpose()?,
            recovery: arguments.recovery_ordinal.zip(arguments.recovery_id),
            urls: arguments.peer_url_pattern,
        })
    }

    async fn scale(&self) -> Result<Scale, kubernetes::Error> {
        self.kubernetes.scale(&self.stateful_set).await
    }

    pub(super) fn peer_routes(&self, raft: consensus::Handle) -> axum::Router {
        newest::route_of_member(raft)
            .merge(self.root_password.as_ref().map(PasswordFile::peer_route).unwrap_or_default())
    }

    /// Waits until the pod may become Ready: its member is a voter, because rolling updates and the PDB count on every
    /// Ready pod for the quorum. Also, no sibling runs another cluster, and authentication is enabled.
    ///
    /// Returns the pod's background jobs. They end when the member must stop serving, with the reason.
    pub(super) async fn prepare<'a>(
        &'a self,
        recovery: &Recovery<'a, Host<'a>>,
        sockets: &Sockets,
        member: &'a client::Member,
    ) -> LocalBoxFuture<'a, String> {
        let Recovery { config, data_dir, dial, host } = *recovery;
        let mut siblings = Siblings::new(self, member.raft(), dial);
        let password = loop {
            let joining = async {
                while !has_joined(member.raft()) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                if !siblings.may_serve().await {
                    return None;
                }
                let sync = self.root_password.as_ref().map(|file| PasswordSync::start(file, member, data_dir, dial));
                Some(OptionFuture::from(sync).await)
            };
            if let Some(password) = sockets.serve_if_slow(config, host.metrics, Waiting::Join, joining).await {
                break password;
            }
            sockets.serve_during(config, host.metrics, Waiting::OtherCluster, siblings.wait_for_one_cluster()).await;
        };
        Box::pin(async move {
            let password = OptionFuture::from(password.map(PasswordSync::run));
            let record = self.record_cluster(member.raft().identity().cluster_id);
            tokio::select! {
                (never, ..) = futures::future::join3(self.reconcile(member.raft(), dial), password, record) => match never {},
                reason = siblings.wait_for_other_cluster() => reason,
            }
        })
    }
}

fn has_joined(raft: &consensus::Handle) -> bool {
    let own_id = raft.identity().member_id;
    raft.status().members.iter().any(|member| member.id == own_id) && !raft.engine().pending_voters().contains(&own_id)
}
