//! The operator's main loop. It serves probes and metrics, waits for leadership, and reconciles until SIGTERM or
//! SIGINT. If any component stops unexpectedly, the process exits and Kubernetes restarts it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use kube::Client;
use quorate_backoff::Backoff;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use crate::kubernetes::api_client::Clients;
use crate::metrics::Metrics;
use crate::ownership::Installation;
use crate::serve::{self, Health, Readiness};
use crate::{leader_election, watch};

/// Delays between attempts to reach the API server.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));

/// Settings of the process.
pub struct Settings {
    pub watch: watch::Settings,
    pub listen_address: SocketAddr,
    /// Namespace of the leader election Lease. `None` disables leader election.
    pub lease_namespace: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to configure the connection to Kubernetes")]
    Kubernetes(#[from] kube::Error),
    #[error("failed to listen on {address} for health and metrics")]
    Listen { address: SocketAddr, source: std::io::Error },
    #[error("failed to wait for signals")]
    Signal(#[source] std::io::Error),
    #[error(transparent)]
    Lead(#[from] leader_election::Error),
    #[error("the watches of Kubernetes objects have ended unexpectedly")]
    WatchesStopped,
}

/// Runs until a signal arrives or a component stops. The future is boxed so that the binary crate doesn't compile it
/// again.
pub fn run(settings: Settings) -> LocalBoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let metrics = Arc::new(Metrics::default());
        let health = Health::new(metrics.clone());
        let clients = Clients::connect(&metrics.api_requests()).await?;
        let address = settings.listen_address;
        let serving = serve::serve(address, health.clone(), metrics.clone());
        let mut terminate = signal(SignalKind::terminate()).map_err(Error::Signal)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Signal)?;
        let stop = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        tokio::select! {
            served = serving => served.map_err(|source| Error::Listen { address, source }),
            result = run_as_leader(clients, settings, metrics, health, stop) => result,
        }
    })
}

async fn run_as_leader(
    clients: Clients,
    settings: Settings,
    metrics: Arc<Metrics>,
    health: Health,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    tokio::pin!(stop);
    let Some(namespace) = settings.lease_namespace else {
        metrics.set_leader(true);
        let installation = settings.watch.identity.clone();
        return run_controllers(clients, settings.watch, installation, metrics, health, stop).await;
    };
    let lease = leader_election::lease_name(settings.watch.namespace.as_deref());
    // A standby replica counts as ready.
    let on_standby = || health.set(Readiness::Ready);
    let acquired =
        leader_election::acquire(clients.requests.clone(), &namespace, &lease, &settings.watch.identity, on_standby);
    let mut leadership = tokio::select! {
        acquired = acquired => acquired?,
        () = &mut stop => return Ok(()),
    };
    tracing::info!(
        identity = settings.watch.identity,
        namespace,
        lease,
        "acquired the Lease; this replica is now the leader"
    );
    health.set(Readiness::Starting);
    metrics.set_leader(true);
    tokio::select! {
        result = run_controllers(clients, settings.watch, format!("{namespace}/{lease}"), metrics, health, stop) => result?,
        // Leadership is lost, so in-flight reconciles are abandoned.
        lost = leadership.lost() => return Err(lost.into()),
    }
    // This may fail: `helm uninstall` removes the operator's RBAC before its pods terminate.
    if let Err(error) = leadership.release().await {
        tracing::warn!(error = &error as &dyn std::error::Error, "failed to release the Lease; it will expire");
    }
    Ok(())
}

/// Reconciles until `stop` resolves, then drains in-flight reconciles.
async fn run_controllers(
    clients: Clients,
    mut settings: watch::Settings,
    installation: String,
    metrics: Arc<Metrics>,
    health: Health,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    tokio::pin!(stop);
    if settings.platform.assigns_ids.is_none() {
        settings.platform.assigns_ids = tokio::select! {
            found = is_openshift(&clients.requests) => Some(found),
            () = &mut stop => return Ok(()),
        };
    }
    let (stop_tx, stop_rx) = oneshot::channel::<()>();
    let stopped = async { drop(stop_rx.await) };
    let installation = Arc::new(Installation { client: clients.requests.clone(), id: installation });
    let watching = watch::run(clients, settings, installation, metrics, health, stopped);
    tokio::pin!(watching);
    tokio::select! {
        () = &mut watching => return Err(Error::WatchesStopped),
        () = &mut stop => drop(stop_tx),
    }
    watching.await;
    Ok(())
}

/// Returns whether the operator runs on OpenShift. Waits until the API server can be reached.
async fn is_openshift(client: &Client) -> bool {
    let mut backoff = BACKOFF;
    loop {
        match client.list_api_groups().await {
            Ok(found) => return found.groups.iter().any(|group| group.name == "security.openshift.io"),
            // API discovery is forbidden, so OpenShift users must set `--platform-assigns-ids`.
            Err(kube::Error::Api(status)) if status.code == 403 => return false,
            Err(error) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "the API server can't be reached yet");
                backoff.wait().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::is_openshift;
    use crate::reconcile::fixture;

    #[tokio::test]
    async fn openshift_is_detected_by_api_group() {
        for (group, expected) in [("security.openshift.io", true), ("apps", false)] {
            let groups = json!({"groups": [{"name": group, "versions": []}]});
            let (client, _) = fixture::api(move |_, _| (200, groups.clone()));
            assert_eq!(is_openshift(&client).await, expected);
        }
        let (client, _) = fixture::api(|_, _| (403, json!({"status": "Failure", "code": 403})));
        assert!(!is_openshift(&client).await);
    }
}
