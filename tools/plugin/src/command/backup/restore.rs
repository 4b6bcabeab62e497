//! `restore` and `undo`: each creates an EtcdRestore from the store of one of the cluster's schedules.

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use quorate_operator::crd::restore::Phase;
use quorate_operator::crd::v1alpha1::{EtcdCluster, EtcdRestore, EtcdRestoreStatus};
use quorate_operator::desired::backup::job::UndoStage;
use serde_json::{Value, json};

use super::schedule;
use crate::Error;
use crate::arguments::{StateFlags, WaitFlags};
use crate::command::follow::{self, Progress};
use crate::command::{prompt, stdout};
use crate::kube_client::KubeClient;

pub async fn restore(
    access: &KubeClient,
    name: &str,
    state: StateFlags,
    yes: bool,
    flags: WaitFlags,
) -> Result<(), Error> {
    let (id, origin) = (cluster_id(&access.cluster(name).await?)?, origin(access, name, &state).await?);
    if !yes {
        prompt::confirm(&format!("All data of {name} is replaced by {}. Its old PVCs are kept.", describe(&state)))?;
    }
    let restore =
        create(access, name, "restore", json!({"clusterName": name, "origin": origin, "confirm": id})).await?;
    if flags.wait {
        return wait(access, &restore, flags.timeout, |status| status.phase == Some(Phase::Completed)).await;
    }
    stdout::line(&format!("EtcdRestore {restore} is under way; `kubectl get etcdrestore {restore}` shows it"))
}

/// Shows the differences, and writes them after a confirmation.
pub async fn undo(
    access: &KubeClient,
    name: &str,
    prefix: &str,
    state: StateFlags,
    yes: bool,
    timeout: SignedDuration,
) -> Result<(), Error> {
    let (id, origin) = (cluster_id(&access.cluster(name).await?)?, origin(access, name, &state).await?);
    let spec = json!({"clusterName": name, "undo": {"prefix": prefix, "origin": origin}});
    let undo = create(access, name, "undo", spec).await?;
    wait(access, &undo, timeout, |status| status.undo.is_some()).await?;
    let job = UndoStage::Preview.job_name(&undo);
    let question = format!("These changes are written to {name}. `kubectl logs job/{job}` lists the keys.");
    if !yes && let Err(declined) = prompt::confirm(&question) {
        // It would wait for a confirmation forever.
        access.delete::<EtcdRestore>(&undo).await?;
        return Err(declined);
    }
    access.patch_object::<EtcdRestore>(&undo, json!({"spec": {"confirmUndo": id}})).await?;
    wait(access, &undo, timeout, |status| status.phase == Some(Phase::Completed)).await
}

fn cluster_id(cluster: &EtcdCluster) -> Result<String, Error> {
    let what = format!("{} has no data yet", cluster.name_any());
    let hint = "create it again with bootstrap.restore: see docs/operator/restore.md";
    cluster.status.as_ref().and_then(|status| status.cluster_id.clone()).ok_or_else(|| Error::precondition(what, hint))
}

async fn origin(access: &KubeClient, name: &str, state: &StateFlags) -> Result<Value, Error> {
    let StateFlags { schedule, time, revision, backup } = state;
    let schedule = schedule::choose(access, name, schedule.as_deref()).await?;
    let select = json!({"id": backup, "time": time, "revision": revision});
    Ok(json!({"scheduleName": schedule.name_any(), "select": select}))
}

fn describe(state: &StateFlags) -> String {
    match (state.time, state.revision, &state.backup) {
        (Some(time), _, _) => format!("its state at {time}"),
        (_, Some(revision), _) => format!("its state at revision {revision}"),
        (_, _, Some(backup)) => format!("the backup {backup}"),
        (None, None, None) => "the last state in the store".to_owned(),
    }
}

/// Returns the name of the new EtcdRestore.
async fn create(access: &KubeClient, cluster: &str, verb: &str, spec: Value) -> Result<String, Error> {
    let name = format!("{cluster}-{verb}-{}", Timestamp::now().strftime("%Y%m%d%H%M%S"));
    let spec =
        serde_json::from_value(spec).map_err(|error| Error::precondition(error.to_string(), "check the flags"))?;
    Ok(access.create(&EtcdRestore::new(&name, spec)).await?.name_any())
}

/// Prints the status messages until `is_done`.
async fn wait(
    access: &KubeClient,
    name: &str,
    timeout: SignedDuration,
    is_done: fn(&EtcdRestoreStatus) -> bool,
) -> Result<(), Error> {
    let poll = async || {
        let restore = access.api::<EtcdRestore>().get(name).await;
        let status = restore.map_err(|error| access.api_error::<EtcdRestore>("get", error))?.status.unwrap_or_default();
        let message = status.message.iter().chain(&status.warning).cloned().collect::<Vec<_>>().join("; ");
        if status.phase == Some(Phase::Failed) {
            let hint = "`kubectl quorate backups` shows what can be restored";
            return Err(Error::precondition(format!("EtcdRestore {name} has failed: {message}"), hint));
        }
        Ok(Progress { message, is_done: is_done(&status) })
    };
    follow::progress(&format!("EtcdRestore {name}"), timeout, poll).await
}
