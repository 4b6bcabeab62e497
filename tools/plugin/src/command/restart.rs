//! `restart`: triggers a rolling restart.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use quorate_operator::crd::EtcdCluster;
use serde_json::json;

use super::{follow, say};
use crate::Error;
use crate::access::Access;
use crate::arguments::Patience;

/// Annotation on the pods. With each new value, the operator restarts all members.
const RESTARTED: &str = "quorate.io/restarted-at";

pub async fn run(access: &Access, name: &str, patience: Patience) -> Result<(), Error> {
    let cluster = access.cluster(name).await?;
    must_be_looked_after(&cluster, name)?;
    if cluster.spec.replicas == 0 {
        let remedy = format!("`kubectl quorate resume {name}` starts it");
        return Err(Error::situation(format!("{name} is hibernated: there is nothing to restart"), remedy));
    }
    let value = Timestamp::now().to_string();
    access.patch(name, json!({"spec": {"podTemplate": {"annotations": {RESTARTED: value}}}})).await?;
    if !patience.wait {
        return say::line(&format!(
            "{name} restarts, one member at a time; `kubectl quorate status {name} --watch` shows it"
        ));
    }
    let is_done =
        async |cluster: &EtcdCluster| Ok(follow::is_at_rest(cluster) && all_are_new(access, name, &value).await?);
    let begun = Timestamp::now();
    follow::until(access, name, "the restart", patience.timeout, is_done).await?;
    let took: SignedDuration = Timestamp::now().duration_since(begun);
    say::line(&format!("all members of {name} have restarted in {} s", took.as_secs()))
}

/// Returns an error if the cluster is paused, because the operator wouldn't do anything.
pub fn must_be_looked_after(cluster: &EtcdCluster, name: &str) -> Result<(), Error> {
    if !cluster.spec.paused {
        return Ok(());
    }
    let remedy = format!("`kubectl quorate unpause {name}` first");
    Err(Error::situation(format!("{name} is paused: the operator would do nothing"), remedy))
}

async fn all_are_new(access: &Access, name: &str, value: &str) -> Result<bool, Error> {
    let pods = access.list_of::<Pod>(name).await?;
    Ok(pods.iter().all(|pod| pod.annotations().get(RESTARTED).is_some_and(|found| found == value)))
}
