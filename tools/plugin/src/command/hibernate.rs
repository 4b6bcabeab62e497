//! `hibernate` stops all members (scale to zero). `resume` starts them again.

use kube::ResourceExt;
use quorate_operator::crd::status::Phase;
use quorate_operator::crd::v1alpha1::EtcdCluster;
use serde_json::json;

use super::restart::ensure_not_paused;
use super::{follow, prompt, stdout};
use crate::Error;
use crate::arguments::WaitFlags;
use crate::kube_client::KubeClient;

/// Annotation with the number of members before the hibernation.
const REPLICAS: &str = "quorate.io/replicas-before-hibernation";

pub async fn hibernate(access: &KubeClient, name: &str, yes: bool, wait_flags: WaitFlags) -> Result<(), Error> {
    let cluster = access.cluster(name).await?;
    ensure_not_paused(&cluster, name)?;
    let replicas = cluster.spec.replicas;
    if replicas == 0 {
        return stdout::line(&format!("{name} is hibernated already"));
    }
    if !yes {
        let namespace = &access.namespace;
        prompt::confirm(&format!(
            "All {replicas} members of {namespace}/{name} stop, and clients can't use the cluster. The PVCs are kept."
        ))?;
    }
    let annotations = json!({REPLICAS: replicas.to_string()});
    access.patch(name, json!({"metadata": {"annotations": annotations}, "spec": {"replicas": 0}})).await?;
    if wait_flags.wait {
        follow::until(access, name, "the hibernation", wait_flags.timeout, async |cluster| Ok(is_hibernated(cluster)))
            .await?;
    }
    stdout::line(&format!(
        "{name} {}; `kubectl quorate resume {name}` starts it again",
        if wait_flags.wait { "is hibernated" } else { "stops" }
    ))
}

pub async fn resume(
    access: &KubeClient,
    name: &str,
    replicas: Option<i32>,
    wait_flags: WaitFlags,
) -> Result<(), Error> {
    let cluster = access.cluster(name).await?;
    ensure_not_paused(&cluster, name)?;
    let replicas = replicas_to_resume(&cluster, name, replicas)?;
    let annotations = json!({REPLICAS: null});
    access.patch(name, json!({"metadata": {"annotations": annotations}, "spec": {"replicas": replicas}})).await?;
    if !wait_flags.wait {
        return stdout::line(&format!("{name} starts with {replicas} members"));
    }
    follow::until(access, name, "the start", wait_flags.timeout, async |cluster| Ok(follow::is_settled(cluster)))
        .await?;
    stdout::line(&format!("{name} serves with {replicas} members"))
}

/// Returns whether all pods have terminated.
fn is_hibernated(cluster: &EtcdCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| status.phase == Some(Phase::Hibernated) && status.replicas == 0)
}

/// Returns how many members to start: the requested number, or the number before the hibernation.
fn replicas_to_resume(cluster: &EtcdCluster, name: &str, requested: Option<i32>) -> Result<i32, Error> {
    let running = cluster.spec.replicas;
    if running > 0 {
        let what = format!("{name} is not hibernated: its spec.replicas is {running}");
        return Err(Error::precondition(what, format!("`kubectl scale etcdcluster {name} --replicas N` changes that")));
    }
    let status = cluster.status.as_ref();
    let annotated = || cluster.annotations().get(REPLICAS).and_then(|text| text.parse().ok());
    // Older operators don't set `replicasBeforeHibernation`, so fall back to the number of voters in the status.
    let voters = || i32::try_from(status?.wanted()?).ok();
    let before = status.and_then(|status| status.replicas_before_hibernation).or_else(annotated).or_else(voters);
    let unknown =
        || Error::precondition(format!("the number of members that {name} had is unknown"), "give --replicas");
    requested.or(before).filter(|replicas| (1..=9).contains(replicas)).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(replicas: i32, before: Option<&str>) -> EtcdCluster {
        let annotations = before.map(|before| json!({REPLICAS: before}));
        serde_json::from_value(json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster",
            "metadata": {"name": "sample", "annotations": annotations}, "spec": {"replicas": replicas},
        }))
        .unwrap()
    }

    #[test]
    fn resume_restores_previous_replica_count() {
        let mut scaled = cluster(0, Some("5"));
        scaled.status = serde_json::from_value(json!({"replicasBeforeHibernation": 3})).unwrap();
        assert_eq!(
            replicas_to_resume(&scaled, "sample", None).unwrap(),
            3,
            "the annotation may be from an earlier hibernation"
        );
        let mut scaled = cluster(0, None);
        scaled.status = serde_json::from_value(json!({"ready": "0/0", "voters": 3})).unwrap();
        assert_eq!(replicas_to_resume(&scaled, "sample", None).unwrap(), 3);
        for (replicas, before, requested, expected) in [
            (0, Some("3"), None, Ok(3)),
            (0, Some("3"), Some(5), Ok(5)),
            (0, None, Some(1), Ok(1)),
            (0, None, None, Err("the number of members that sample had is unknown")),
            (0, Some("many"), None, Err("the number of members that sample had is unknown")),
            (0, Some("0"), None, Err("the number of members that sample had is unknown")),
            (3, Some("5"), None, Err("sample is not hibernated: its spec.replicas is 3")),
        ] {
            let found =
                replicas_to_resume(&cluster(replicas, before), "sample", requested).map_err(|error| error.to_string());
            assert_eq!(found, expected.map_err(str::to_owned), "{replicas} {before:?} {requested:?}");
        }
    }
}
