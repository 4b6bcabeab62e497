//! Checks that `bootstrap.auto` reads what a cluster's schedules write. Otherwise a disaster would bring back stale data,
//! or none.

use kube::ResourceExt;

use crate::crd::store::Store;
use crate::crd::v1alpha1::{EtcdBackupSchedule, EtcdCluster};
use crate::desired::backup::worker;

/// Returns why `bootstrap.auto` would restore the backups of none of `schedules`, which may be of any cluster.
pub fn mismatch<'a>(cluster: &EtcdCluster, schedules: impl Iterator<Item = &'a EtcdBackupSchedule>) -> Option<String> {
    let (auto, name) = (cluster.spec.auto_bootstrap()?, cluster.name_any());
    let place = |store: &Store| {
        let endpoint = store.s3.as_ref().and_then(|s3| s3.endpoint.clone());
        let account = store.azure.as_ref().map(|azure| azure.account.clone());
        (worker::location(store, &cluster.namespace().unwrap_or_default(), &name, ""), endpoint, account)
    };
    let mut writers = schedules
        .filter(|one| one.metadata.namespace == cluster.metadata.namespace && one.spec.cluster_name == name)
        .filter(|one| match &auto.store {
            Some(store) => place(&one.spec.store) == place(store),
            None => auto.schedule_name == one.metadata.name,
        })
        .peekable();
    if writers.peek().is_none() {
        return Some(format!(
            "no schedule of {name} writes to the store of its bootstrap.auto, so a disaster would restore stale data or \
             none; name the schedule there, or give both the same store"
        ));
    }
    let lacks_identity = |schedule: &EtcdBackupSchedule| {
        let written = schedule.spec.encryption.as_ref();
        let read = auto.encryption.as_ref().or(written.filter(|_| auto.store.is_none()));
        written.is_some_and(|one| !one.recipients.is_empty()) && read.is_none_or(|one| one.identity_secret.is_none())
    };
    writers
        .any(lacks_identity)
        .then(|| format!("the backups are encrypted: set bootstrap.auto.encryption.identitySecret in {name}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::plan::backup::schedule::tests::schedule;

    #[test]
    fn one_schedule_must_write_what_the_bootstrap_can_read() {
        let auto = json!({"store": {"s3": {"bucket": "c", "credentialsSecret": "reader"}, "prefix": "/ns/a"}});
        let cluster = json!({"metadata": {"name": "a", "namespace": "ns"}, "spec": {"bootstrap": {"auto": auto}}});
        let cluster: EtcdCluster = from_value(cluster).unwrap();
        let moved = json!({"store": {"s3": {"bucket": "c", "endpoint": "https://other"}}});
        for (specs, expected) in [
            (vec![json!({})], None),
            (vec![moved.clone(), json!({})], None),
            (vec![moved, json!({"clusterName": "b"})], Some("same store")),
            (vec![json!({"store": {"s3": {"bucket": "c"}, "prefix": "other"}})], Some("same store")),
            (vec![json!({"encryption": {"recipients": ["age1a"]}})], Some("identitySecret in a")),
        ] {
            let schedules = Vec::from_iter(specs.iter().map(|spec| schedule(spec.clone(), json!({}))));
            let found = mismatch(&cluster, schedules.iter());
            assert_eq!(found.map(|why| why.ends_with(expected.unwrap())), expected.map(|_| true), "{specs:?}");
        }
    }
}
