//! Holds back backups until the recorder for earlier recipients has stopped. Otherwise the first changes after a new
//! backup would need the old key.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::crd::v1alpha1::EtcdBackupSchedule;
use crate::desired::backup::deployment;

/// Returns a condition reason and a message, if one of the recorder's `pods` may still encrypt for other recipients.
pub fn blocker(schedule: &EtcdBackupSchedule, pods: &[Arc<Pod>], now: Timestamp) -> Option<(&'static str, String)> {
    let wanted = || schedule.spec.encryption.iter().flat_map(|encryption| &encryption.recipients);
    // A pod on a lost node outlasts its grace period, and must not stop the backups.
    let mut running = pods.iter().filter(|pod| pod.metadata.deletion_timestamp.as_ref().is_none_or(|end| now <= end.0));
    let outdated = running.find(|pod| deployment::recipients(pod).ne(wanted()))?;
    Some(("RecorderOutdated", format!("backups wait until {}, which has other recipients, stops", outdated.name_any())))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::super::tests::schedule;
    use super::*;

    #[test]
    fn backups_wait_for_recorder_with_other_recipients_until_its_grace_period_ends() {
        let with_key = |key: &str| schedule(json!({"recorder": {}, "encryption": {"recipients": [key]}}), json!({}));
        let cluster = from_value(json!({"metadata": {"name": "a"}, "spec": {}})).unwrap();
        for case @ (key, grace_end, is_blocked) in [
            ("age1new", None, false),
            ("age1old", None, true),
            ("age1old", Some("2026-11-28T05:00:30Z"), true),
            ("age1old", Some("2026-11-28T04:59:59Z"), false),
        ] {
            let before = with_key(key);
            let recorder = before.spec.recorder.as_ref().unwrap();
            let spec =
                deployment::recorder(&before, recorder, &cluster, (1, None), None, "").spec.unwrap().template.spec;
            let pod = from_value(json!({"metadata": {"deletionTimestamp": grace_end}, "spec": spec})).unwrap();
            let found = blocker(&with_key("age1new"), &[Arc::new(pod)], "2026-11-28T05:00:00Z".parse().unwrap());
            assert_eq!(found.is_some(), is_blocked, "{case:?}");
        }
    }
}
