//! Chooses the EtcdBackupSchedule whose store a command uses.

use kube::ResourceExt;
use kube::api::ListParams;
use quorate_operator::crd::v1alpha1::EtcdBackupSchedule;

use crate::Error;
use crate::kube_client::KubeClient;

/// Returns the `requested` schedule of the cluster, or its only one.
pub async fn choose(access: &KubeClient, cluster: &str, requested: Option<&str>) -> Result<EtcdBackupSchedule, Error> {
    choose_schedule(access.list(&ListParams::default()).await?, cluster, requested)
}

fn choose_schedule(
    all: Vec<EtcdBackupSchedule>,
    cluster: &str,
    requested: Option<&str>,
) -> Result<EtcdBackupSchedule, Error> {
    let mut own: Vec<_> = all.into_iter().filter(|schedule| schedule.spec.cluster_name == cluster).collect();
    let names = own.iter().map(ResourceExt::name_any).collect::<Vec<_>>().join(", ");
    if own.is_empty() {
        let hint = "create one, or an EtcdBackup that names its store: docs/operator/backups.md has both";
        return Err(Error::precondition(
            format!("{cluster} has no EtcdBackupSchedule, so its backup store is unknown"),
            hint,
        ));
    }
    let hint = format!("choose one by --schedule: {names}");
    if let Some(requested) = requested {
        let found = own.into_iter().find(|schedule| schedule.name_any() == requested);
        return found
            .ok_or_else(|| Error::precondition(format!("{cluster} has no EtcdBackupSchedule {requested}"), hint));
    }
    match own.pop() {
        Some(only) if own.is_empty() => Ok(only),
        _ => Err(Error::precondition(format!("{cluster} has several EtcdBackupSchedules"), hint)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn schedule(name: &str, cluster: &str) -> EtcdBackupSchedule {
        let spec = json!({"clusterName": cluster, "schedule": "0 3 * * *", "store": {"s3": {"bucket": "b"}}});
        EtcdBackupSchedule::new(name, serde_json::from_value(spec).unwrap())
    }

    #[test]
    fn schedule_is_chosen_by_cluster_and_flag() {
        let all = || vec![schedule("nightly", "a"), schedule("hourly", "b"), schedule("weekly", "b")];
        for (cluster, requested, wanted) in [
            ("a", None, Ok("nightly")),
            ("b", Some("weekly"), Ok("weekly")),
            ("b", None, Err("b has several EtcdBackupSchedules\n  choose one by --schedule: hourly, weekly")),
            ("a", Some("weekly"), Err("a has no EtcdBackupSchedule weekly\n  choose one by --schedule: nightly")),
        ] {
            let found = choose_schedule(all(), cluster, requested).map(|schedule| schedule.name_any());
            let found = found.map_err(|error| error.with_hint());
            assert_eq!(found, wanted.map(str::to_owned).map_err(str::to_owned), "{cluster} {requested:?}");
        }
        assert!(choose_schedule(all(), "c", None).is_err());
    }
}
