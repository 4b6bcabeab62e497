//! Decides which installation of the operator reconciles a cluster, if several watch its namespace.
//!
//! An annotation on the EtcdCluster names its owner. Another installation leaves the cluster alone, and periodically
//! sets a second annotation, which a running owner removes. If that one stays, the other installation takes over. Every
//! write is conditional on the resource version, and no clocks are compared.
//!
//! A Lease for each cluster would need constant renewals even with one installation, and would be deleted with its
//! namespace while finalizers still need an owner.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::reflector::Store;
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::crd::v1alpha1::EtcdCluster;
use crate::kubernetes::api_error::{format_error, is_rejection};

/// Annotation on clusters: the installation that reconciles the cluster.
const OWNER: &str = "quorate.io/operator";
/// Annotation on clusters: an installation that takes over unless the owner removes this annotation.
const WAITING: &str = "quorate.io/waiting-operator";
/// Time that the owner has to respond, and the pause before it is asked again. It covers a failover among its replicas.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the installation that reconciles the cluster.
pub fn owner(cluster: &EtcdCluster) -> Option<&String> {
    cluster.annotations().get(OWNER)
}

/// This installation of the operator.
pub struct Installation {
    pub client: Client,
    /// The namespace and name of the replicas' Lease. Without leader election, the identity of the process.
    pub id: String,
}

/// Since when another installation's cluster has had this value of [`WAITING`].
struct Observed {
    waiting: Option<String>,
    since: Instant,
}

impl Installation {
    /// Returns whether another installation reconciles the cluster.
    pub fn is_foreign(&self, cluster: &EtcdCluster) -> bool {
        owner(cluster).is_some_and(|owner| *owner != self.id)
    }

    /// Becomes the owner of a cluster that has none. Returns `None` if the cluster has changed since it was read.
    pub async fn own(&self, cluster: Arc<EtcdCluster>) -> kube::Result<Option<Arc<EtcdCluster>>> {
        if owner(&cluster).is_some() {
            return Ok(Some(cluster));
        }
        match self.annotate(&cluster, json!({OWNER: self.id})).await {
            Ok(cluster) => Ok(Some(Arc::new(cluster))),
            // An admission policy that freezes the resource must not stop repairs.
            Err(error) if is_rejection(&error) => Ok(Some(cluster)),
            Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Responds to waiting installations, and takes over the clusters of those that don't. This isn't part of a
    /// reconcile, because a step can take longer than [`RESPONSE_TIMEOUT`].
    pub async fn run(&self, clusters: &Store<EtcdCluster>) {
        let mut observed: HashMap<Option<String>, Observed> = HashMap::new();
        loop {
            let mut before = std::mem::take(&mut observed);
            for cluster in clusters.state() {
                let mut seen = before.remove(&cluster.uid());
                let (name, namespace) = (&cluster.metadata.name, &cluster.metadata.namespace);
                if seen.is_none() && self.is_foreign(&cluster) {
                    let owner = owner(&cluster);
                    tracing::info!(
                        cluster = name,
                        namespace,
                        owner,
                        "leaving the cluster to its owner while that runs"
                    );
                }
                if let Some(annotations) = self.next(&cluster, &mut seen, Instant::now())
                    && let Err(error) = self.annotate(&cluster, annotations).await
                    && is_rejection(&error)
                {
                    tracing::warn!(cluster = name, namespace, "failed to settle the owner: {}", format_error(&error));
                }
                observed.extend(seen.map(|seen| (cluster.uid(), seen)));
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns the annotations to change.
    fn next(&self, cluster: &EtcdCluster, seen: &mut Option<Observed>, now: Instant) -> Option<Value> {
        let waiting = cluster.annotations().get(WAITING);
        if !self.is_foreign(cluster) {
            *seen = None;
            return waiting.map(|_| json!({WAITING: null}));
        }
        let is_first = seen.is_none();
        seen.take_if(|seen| seen.waiting.as_ref() != waiting);
        let since = seen.get_or_insert_with(|| Observed { waiting: waiting.cloned(), since: now }).since;
        let is_due = now.duration_since(since) >= RESPONSE_TIMEOUT;
        match waiting {
            Some(_) => is_due.then(|| json!({OWNER: self.id, WAITING: null})),
            // The time makes each value unique, so that no response goes unnoticed.
            None => (is_first || is_due).then(|| json!({WAITING: format!("{} {}", self.id, Timestamp::now())})),
        }
    }

    async fn annotate(&self, cluster: &EtcdCluster, annotations: Value) -> kube::Result<EtcdCluster> {
        let api: Api<EtcdCluster> = Api::namespaced(self.client.clone(), &cluster.namespace().unwrap_or_default());
        let patch = json!({"metadata": {"resourceVersion": cluster.resource_version(), "annotations": annotations}});
        api.patch(&cluster.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn installation(id: &str) -> Installation {
        Installation { client: crate::reconcile::fixture::api(|_, sent| (200, sent)).0, id: id.to_owned() }
    }

    #[tokio::test]
    async fn cluster_changes_its_owner_only_after_the_owner_has_stopped_responding() {
        let mut cluster = EtcdCluster::new("a", serde_json::from_value(json!({})).unwrap());
        cluster.annotations_mut().insert(OWNER.to_owned(), "first".to_owned());
        let mut all = ["first", "second", "third"].map(|id| (installation(id), None));
        let (start, mut owners) = (Instant::now(), Vec::new());
        for second in (0..600).step_by(2) {
            // The first one responds only every 20 s, and ends after 300 s.
            let is_absent = second % 20 != 0 || second > 300;
            for (installation, seen) in all.iter_mut().skip(usize::from(is_absent)) {
                let patch = installation.next(&cluster, seen, start + Duration::from_secs(second)).unwrap_or(json!({}));
                for (key, value) in patch.as_object().unwrap() {
                    cluster.annotations_mut().remove(key);
                    cluster.annotations_mut().extend(value.as_str().map(|value| (key.clone(), value.to_owned())));
                }
            }
            owners.push((second, owner(&cluster).unwrap().clone()));
        }
        owners.dedup_by(|later, earlier| later.1 == earlier.1);
        assert!(matches!(owners[..], [_, (330..=366, _)]), "{owners:?}");
    }
}
