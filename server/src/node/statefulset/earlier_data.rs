//! Keeps pod 0 from creating an empty cluster while the data of an earlier one may exist.
//!
//! Empty pods can't tell a first install from the loss of all volumes, so the evidence is outside of them: in a
//! ConfigMap of the release, and in its PVCs. The chart renders the ConfigMap's data. The members and the Job that lists
//! the backups write its annotations, which an upgrade leaves alone.

use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_format::error_chain;
use serde_json::{Value, json};

use super::Pod;
use super::kubernetes::{Error, Kubernetes, Object};

/// Annotation of the ConfigMap: the ID of the cluster that the release has run.
const CLUSTER_ID: &str = "quorate.io/cluster-id";
/// Annotation of the ConfigMap: the ordinal of an empty pod that has moved the data of a removed member aside.
const REMOVED_MEMBER: &str = "quorate.io/removed-member";
/// Annotations of the ConfigMap: which store the Job has listed, and how many backups it has found.
const LISTED_STORE: &str = "quorate.io/store";
const BACKUP_COUNT: &str = "quorate.io/backups";
/// Annotation of a PVC that the chart has created for a restore.
const RESTORE: &str = "quorate.io/restore";
/// Annotation of pod 0 that overrides all evidence. It ends with the pod, so it can't affect a later loss.
const START_EMPTY: &str = "quorate.io/start-empty";

/// Keys of the ConfigMap's data: the PVCs of the pods, by ordinal and separated by spaces; the PVC of backups that are
/// disabled; an identifier of the store, if there is one.
const MEMBER_CLAIMS: &str = "memberClaims";
const BACKUP_CLAIM: &str = "backupClaim";
const STORE: &str = "store";

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// `helm upgrade --force` and `kubectl replace` drop the annotation, so the members write it again.
const RECORD_INTERVAL: Duration = Duration::from_secs(300);

impl Pod {
    /// Returns why pod 0 must not create a cluster, although all `pods` are empty.
    pub(super) async fn objection_to_empty_start(&self, pods: usize) -> Result<Option<String>, Error> {
        let Some(config_map) = &self.config_map else { return Ok(None) };
        let pod = format!("{}-{}", self.stateful_set, self.ordinal);
        if self.kubernetes.get(&format!("pods/{pod}")).await?.annotation(START_EMPTY) == Some("true") {
            tracing::warn!("creating an empty cluster, because this pod has the annotation {START_EMPTY}");
            return Ok(None);
        }
        let record = self.kubernetes.get(&format!("configmaps/{config_map}")).await?;
        let evidence = match evidence_in_record(&record) {
            None => self.evidence_in_claims(&record, pods).await?,
            found => found,
        };
        Ok(evidence.map(|evidence| {
            format!(
                "all pods are empty, but {evidence}: see docs/operate/etcd-chart.md. To start without the earlier \
                 data, run `kubectl annotate --namespace={} pod/{pod} {START_EMPTY}=true`",
                self.kubernetes.namespace
            )
        }))
    }

    async fn evidence_in_claims(&self, record: &Object, pods: usize) -> Result<Option<String>, Error> {
        let find = async |name: &str| self.kubernetes.find(&format!("persistentvolumeclaims/{name}")).await;
        for (ordinal, name) in record.data.get(MEMBER_CLAIMS).iter().flat_map(|names| names.split(' ')).enumerate() {
            let Some(claim) = find(name).await? else { continue };
            if ordinal >= pods {
                return Ok(Some(format!("the PVC {name} may have data. Scale up to include its pod")));
            }
            if let Some(backup) = claim.annotation(RESTORE) {
                return Ok(Some(format!("the PVC {name} should have the backup {backup}. Repeat the restore")));
            }
        }
        let Some(name) = record.data.get(BACKUP_CLAIM) else { return Ok(None) };
        Ok(find(name).await?.map(|_| format!("the PVC {name} may have backups. Restore one")))
    }

    /// Records that the release has a cluster. Never returns.
    pub(super) async fn record_cluster(&self, cluster_id: u64) {
        loop {
            self.record(CLUSTER_ID, format!("{cluster_id:x}")).await;
            tokio::time::sleep(RECORD_INTERVAL).await;
        }
    }

    /// Records that there has been a cluster, although this pod will look empty to pod 0.
    pub(super) async fn record_removed_member(&self) {
        self.record(REMOVED_MEMBER, self.ordinal.to_string()).await;
    }

    /// Annotates the ConfigMap, if there is one. Retries until that succeeds.
    async fn record(&self, annotation: &str, value: String) {
        let Some(config_map) = &self.config_map else { return };
        let mut backoff = RETRY_BACKOFF;
        while let Err(error) = annotate(&self.kubernetes, config_map, json!({annotation: value})).await {
            tracing::warn!(annotation, error = error_chain(&error), "cannot annotate the ConfigMap; retrying");
            backoff.wait().await;
        }
    }
}

/// Records how many backups the store with this identifier has.
pub async fn record_backups(kubernetes: &Kubernetes, config_map: &str, store: &str, count: u64) -> Result<(), Error> {
    annotate(kubernetes, config_map, json!({LISTED_STORE: store, BACKUP_COUNT: count.to_string()})).await
}

async fn annotate(kubernetes: &Kubernetes, config_map: &str, annotations: Value) -> Result<(), Error> {
    kubernetes.merge(&format!("configmaps/{config_map}"), &json!({"metadata": {"annotations": annotations}})).await
}

fn evidence_in_record(record: &Object) -> Option<String> {
    if let Some(id) = record.annotation(CLUSTER_ID) {
        return Some(format!("this release has run the cluster {id}. Bring back its volumes, or restore a backup"));
    }
    if let Some(ordinal) = record.annotation(REMOVED_MEMBER) {
        return Some(format!(
            "pod {ordinal} has the data of a removed member. Bring back the other volumes, or restore a backup"
        ));
    }
    let store = record.data.get(STORE)?;
    match record.annotation(BACKUP_COUNT).filter(|_| record.annotation(LISTED_STORE) == Some(store)) {
        Some("0") => None,
        Some(count) => Some(format!("the store has backups ({count}). Restore one")),
        None => Some("the store may have backups. If this lasts, read the log of the Job that lists them".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_evidence(annotations: Value, data: Value) -> bool {
        let record = json!({"metadata": {"annotations": annotations}, "data": data});
        evidence_in_record(&serde_json::from_value(record).unwrap()).is_some()
    }

    #[test]
    fn release_that_has_run_a_cluster_is_not_new() {
        assert!(!has_evidence(json!({}), json!({})));
        assert!(has_evidence(json!({CLUSTER_ID: "1"}), json!({})));
        assert!(has_evidence(json!({REMOVED_MEMBER: "1"}), json!({})));
        assert!(has_evidence(json!({CLUSTER_ID: "1", LISTED_STORE: "a", BACKUP_COUNT: "0"}), json!({STORE: "a"})));
    }

    #[test]
    fn only_a_listing_of_the_current_store_shows_that_it_is_empty() {
        let after_listing =
            |store, count| has_evidence(json!({LISTED_STORE: store, BACKUP_COUNT: count}), json!({STORE: "current"}));
        assert!(!after_listing("current", "0"));
        assert!(after_listing("current", "1"));
        assert!(after_listing("former", "0"));
        assert!(has_evidence(json!({}), json!({STORE: "current"})));
    }
}
