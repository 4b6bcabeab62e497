//! `etcd statefulset`: runs a member as a pod of a StatefulSet, without an operator. `charts/etcd` uses it, and
//! docs/adr/0018-members-follow-the-statefulset.md explains the design.
//!
//! | module | purpose |
//! |---|---|
//! | [`plan`] | the decisions: how an empty pod starts, and which membership changes are due |
//! | [`command`], [`pattern`] | the flags, and the mapping between ordinals and peer URLs |
//! | [`scale`] | reads the replica count from the Kubernetes API |
//! | [`join`] | the start of a pod without data |
//! | [`reconcile`] | the leader's loop, and the delayed shutdown of a pod that is scaled away |
//! | [`root`] | sets the root password and enables authentication |

mod command;
mod join;
mod pattern;
mod plan;
mod reconcile;
mod root;
mod scale;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use command::Arguments;
use futures::future::LocalBoxFuture;
use pattern::UrlPattern;
use quorate_api::client;
use quorate_config::{Config, url};
use quorate_consensus as consensus;
use quorate_telemetry as telemetry;
use quorate_telemetry::metrics::Metrics;
use quorate_tls::net::dial::Dialer;
use root::RootPassword;
use scale::ScaleClient;
use tokio_util::sync::CancellationToken;

use super::ExitReason;

/// Interval between the checks of a pod that is joining or leaving.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--initial-advertise-peer-urls must be one URL that matches --peer-url-pattern, but it is {0}")]
    PeerUrl(String),
    #[error(transparent)]
    Password(#[from] root::Error),
    #[error(transparent)]
    Scale(#[from] scale::Error),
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
    config: Config,
    metrics: Arc<Metrics>,
    log: telemetry::Handle,
    stop: CancellationToken,
) -> LocalBoxFuture<'static, Result<ExitReason, Error>> {
    Box::pin(async move {
        let pod = Pod::new(arguments, &config)?;
        join::quarantine_if_removed(&config)
            .map_err(|source| Error::Quarantine { path: config.data_dir.clone(), source })?;
        Ok(super::run_in(Some(&pod), config, metrics, log, stop).await?)
    })
}

/// The pod that this process runs in.
pub struct Pod {
    ordinal: usize,
    urls: UrlPattern,
    scale: ScaleClient,
    root_password: Option<RootPassword>,
}

impl Pod {
    fn new(arguments: Arguments, config: &Config) -> Result<Self, Error> {
        let advertised = url::join(&config.advertise_peer_urls);
        Ok(Self {
            ordinal: arguments.peer_url_pattern.ordinal(&advertised).ok_or(Error::PeerUrl(advertised))?,
            scale: ScaleClient::new(&arguments)?,
            root_password: arguments.root_password_file.as_deref().map(RootPassword::read).transpose()?,
            urls: arguments.peer_url_pattern,
        })
    }

    /// Returns when the pod may become Ready: authentication is enabled, and a new member has been promoted to voter.
    /// Rolling updates and the PDB count on every Ready pod for the quorum.
    pub(super) async fn prepare(&self, member: &client::Member) {
        while !has_joined(member.raft()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if let Some(password) = &self.root_password {
            password.enable_auth(member).await;
        }
    }

    /// Keeps the membership in line with the StatefulSet, until `stop` is cancelled and the member may shut down.
    pub(super) async fn run_until(&self, stop: &CancellationToken, member: &client::Member, dial: &Dialer) {
        let check_password = async {
            if let Some(password) = &self.root_password {
                password.warn_if_rejected(member).await;
            }
        };
        let stopped = async {
            stop.cancelled().await;
            self.wait_while_surplus().await;
        };
        tokio::select! {
            _ = futures::future::join(self.reconcile(member.raft(), dial), check_password) => {}
            () = stopped => {}
        }
    }
}

fn has_joined(raft: &consensus::Handle) -> bool {
    let own_id = raft.identity().member_id;
    raft.status().members.iter().any(|member| member.id == own_id) && !raft.pending_voters().contains(&own_id)
}
