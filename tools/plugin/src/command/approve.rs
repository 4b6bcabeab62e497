//! `approve`: approves a pending update.

use quorate_operator::crd::maintenance::{UpdatePhase, Updates};
use quorate_operator::crd::v1alpha1::EtcdCluster;
use serde_json::json;

use super::stdout;
use crate::Error;
use crate::kube_client::KubeClient;

pub async fn run(access: &KubeClient, name: &str) -> Result<(), Error> {
    let cluster = access.cluster(name).await?;
    let Some(id) = pending_update(&cluster) else {
        return stdout::line(&format!("no update of {name} waits for an approval"));
    };
    access.patch(name, json!({"spec": {"maintenance": {"approvedUpdate": id}}})).await?;
    stdout::line(&format!("the update {id} of {name} starts when the rollout reaches this cluster"))
}

/// Returns the ID of the update that awaits approval.
fn pending_update(cluster: &EtcdCluster) -> Option<String> {
    let update = cluster.status.as_ref()?.update.as_ref()?;
    let maintenance = &cluster.spec.maintenance;
    let needs_approval =
        maintenance.updates == Updates::Approved && maintenance.approved_update.as_ref() != Some(&update.id);
    (needs_approval && update.phase == Some(UpdatePhase::Waiting)).then(|| update.id.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pending_unapproved_update_is_approved() {
        for (maintenance, phase, wanted) in [
            (json!({"updates": "Approved"}), "Waiting", Some("b")),
            (json!({"updates": "Approved", "approvedUpdate": "a"}), "Waiting", Some("b")),
            (json!({"updates": "Approved", "approvedUpdate": "b"}), "Waiting", None),
            (json!({"updates": "Approved"}), "Done", None),
            (json!({}), "Waiting", None),
        ] {
            let cluster: EtcdCluster = serde_json::from_value(json!({
                "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster", "metadata": {"name": "sample"},
                "spec": {"maintenance": maintenance},
                "status": {"update": {"id": "b", "phase": phase, "defaultImage": "i"}},
            }))
            .unwrap();
            assert_eq!(pending_update(&cluster).as_deref(), wanted, "{maintenance} {phase}");
        }
    }
}
