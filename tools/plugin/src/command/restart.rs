//! `restart`: triggers a rolling restart.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use quorate_operator::crd::v1alpha1::EtcdCluster;
use serde_json::json;

use super::{follow, stdout};
use crate::Error;
use crate::arguments::WaitFlags;
use crate::kube_client::KubeClient;

/// Annotation on the pods. With each new value, the operator restarts all members.
const RESTARTED_AT: &str = "quorate.io/restarted-at";

pub async fn run(access: &KubeClient, name: &str, wait_flags: WaitFlags) -> Result<(), Error> {
    let cluster = access.cluster(name).await?;
    ensure_not_paused(&cluster, name)?;
    if cluster.spec.replicas == 0 {
        let hint = format!("`kubectl quorate resume {name}` starts it");
        return Err(Error::precondition(format!("{name} is hibernated: there is nothing to restart"), hint));
    }
    let value = Timestamp::now().to_string();
    access.patch(name, json!({"spec": {"podTemplate": {"annotations": {RESTARTED_AT: value}}}})).await?;
    if !wait_flags.wait {
        return stdout::line(&format!(
            "{name} restarts, one member at a time; `kubectl quorate status {name} --watch` shows it"
        ));
    }
    let is_done = async |cluster: &EtcdCluster| {
        Ok(follow::is_settled(cluster) && all_pods_restarted(access, name, &value).await?)
    };
    let started = Timestamp::now();
    follow::until(access, name, "the restart", wait_flags.timeout, is_done).await?;
    let took: SignedDuration = Timestamp::now().duration_since(started);
    stdout::line(&format!("all members of {name} have restarted in {} s", took.as_secs()))
}

/// Returns an error if the cluster is paused, because the operator wouldn't do anything.
pub fn ensure_not_paused(cluster: &EtcdCluster, name: &str) -> Result<(), Error> {
    if !cluster.spec.paused {
        return Ok(());
    }
    let hint = format!("`kubectl quorate unpause {name}` first");
    Err(Error::precondition(format!("{name} is paused: the operator would do nothing"), hint))
}

async fn all_pods_restarted(access: &KubeClient, name: &str, value: &str) -> Result<bool, Error> {
    let pods = access.list_for_cluster::<Pod>(name).await?;
    Ok(pods.iter().all(|pod| pod.annotations().get(RESTARTED_AT).is_some_and(|found| found == value)))
}
