//! `backup`: takes an on-demand backup, using the store of one of the cluster's schedules.

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::api::ListParams;
use quorate_operator::crd::backup::Phase;
use quorate_operator::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule};
use quorate_operator::plan::backup::schedule::new_backup;

use super::follow::{self, Progress};
use super::stdout;
use crate::Error;
use crate::arguments::WaitFlags;
use crate::kube_client::KubeClient;

pub async fn run(access: &KubeClient, name: &str, schedule: Option<&str>, wait_flags: WaitFlags) -> Result<(), Error> {
    access.cluster(name).await?;
    let schedules = access.list::<EtcdBackupSchedule>(&ListParams::default()).await?;
    let schedule = choose_schedule(schedules, name, schedule)?;
    let id = format!("{}-{}", schedule.name_any(), Timestamp::now().strftime("%Y%m%d%H%M%S"));
    access.create(&new_backup(&schedule, id.clone())).await?;
    if wait_flags.wait {
        return wait(access, &id, wait_flags.timeout).await;
    }
    stdout::line(&format!("EtcdBackup {id} is under way; `kubectl get etcdbackup {id}` shows it"))
}

/// Returns the schedule whose store gets the backup.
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

/// Waits until the backup is complete, and prints its status messages.
async fn wait(access: &KubeClient, id: &str, timeout: SignedDuration) -> Result<(), Error> {
    let poll = async || {
        let backup = access.api::<EtcdBackup>().get(id).await;
        let status = backup.map_err(|error| access.api_error::<EtcdBackup>("get", error))?.status.unwrap_or_default();
        let message = status.message.unwrap_or_default();
        if status.phase == Some(Phase::Failed) {
            let hint = "fix the cause, then take another backup";
            return Err(Error::precondition(format!("EtcdBackup {id} has failed: {message}"), hint));
        }
        Ok(Progress { message, is_done: status.phase == Some(Phase::Completed) })
    };
    follow::progress("the backup", timeout, poll).await?;
    stdout::line(&format!("EtcdBackup {id} is complete"))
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

    #[test]
    fn on_demand_backup_has_schedule_label() {
        let backup = new_backup(&schedule("nightly", "a"), "nightly-1".to_owned());
        assert_eq!(backup.labels()["quorate.io/schedule"], "nightly");
        assert_eq!(backup.spec.cluster_name, "a");
    }
}
