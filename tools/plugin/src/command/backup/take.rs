//! `backup`: takes an on-demand backup, using the store of one of the cluster's schedules.

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use quorate_operator::crd::backup::Phase;
use quorate_operator::crd::v1alpha1::EtcdBackup;
use quorate_operator::plan::backup::schedule::new_backup;

use super::schedule;
use crate::Error;
use crate::arguments::WaitFlags;
use crate::command::follow::{self, Progress};
use crate::command::stdout;
use crate::kube_client::KubeClient;

pub async fn run(access: &KubeClient, name: &str, schedule: Option<&str>, wait_flags: WaitFlags) -> Result<(), Error> {
    access.cluster(name).await?;
    let schedule = schedule::choose(access, name, schedule).await?;
    let id = format!("{}-{}", schedule.name_any(), Timestamp::now().strftime("%Y%m%d%H%M%S"));
    access.create(&new_backup(&schedule, id.clone())).await?;
    if wait_flags.wait {
        return wait(access, &id, wait_flags.timeout).await;
    }
    stdout::line(&format!("EtcdBackup {id} is under way; `kubectl get etcdbackup {id}` shows it"))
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
