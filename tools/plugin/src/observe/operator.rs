//! Detects from its Lease whether an operator is running for a namespace.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, ListParams};
use quorate_operator::leader_election;

use crate::kube_client::KubeClient;

/// A Lease not renewed for this long may be abandoned.
const STALE_AFTER: SignedDuration = SignedDuration::from_secs(15);
/// A running operator renews its Lease at least once in this time.
const RECHECK_DELAY: Duration = Duration::from_secs(3);

/// Returns whether an operator holds a Lease. Returns `None` if the user may not list Leases, or if there is no Lease:
/// an operator can run without one.
pub async fn is_running(access: &KubeClient) -> Option<bool> {
    let before = renewals(access).await?;
    let Some(last) = before.iter().flatten().max() else { return Some(false) };
    if Timestamp::now().duration_since(*last) < STALE_AFTER {
        return Some(true);
    }
    // The Lease may look stale only because of clock skew, so check whether it still changes.
    tokio::time::sleep(RECHECK_DELAY).await;
    Some(renewals(access).await? != before)
}

/// Returns the time of the last renewal of each Lease. A released Lease has no time.
async fn renewals(access: &KubeClient) -> Option<Vec<Option<Timestamp>>> {
    let api: Api<Lease> = Api::all(access.client.clone());
    let mut leases = Vec::new();
    for name in [leader_election::lease_name(None), leader_election::lease_name(Some(&access.namespace))] {
        leases.extend(api.list(&ListParams::default().fields(&format!("metadata.name={name}"))).await.ok()?);
    }
    (!leases.is_empty()).then(|| leases.into_iter().map(|lease| Some(lease.spec?.renew_time?.0)).collect())
}
