//! Builds the output of `status`, without I/O. [`contents`] turns the observed objects into a report, which [`text`]
//! renders as tables and serde as JSON. [`certificate`] parses Secrets, [`backups`] summarizes backups, and
//! [`humanize`] formats durations and sizes.

pub mod backups;
pub mod certificate;
pub mod contents;
pub mod humanize;
pub mod text;

pub use contents::{Report, report};

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use jiff::Timestamp;
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::Secret;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;
    use crate::observe::{ClusterObjects, Gauges};

    fn from<T: DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    fn etcd_member(name: &str, leaves: Option<&str>) -> Value {
        json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdMember", "metadata": {"name": name}, "spec": {
        "cluster": "sample", "token": "t", "peerUrl": "https://x", "begins": "Joined", "id": "a1", "leaves": leaves}})
    }

    fn pod(name: &str, restarts: i32) -> Value {
        json!({"metadata": {"name": name}, "status": {"phase": "Running", "containerStatuses": [
        {"name": "etcd", "ready": true, "restartCount": restarts, "image": "i", "imageID": "i"}]}})
    }

    fn volume(member: &str, size: &str, requested: &str) -> Value {
        json!({"metadata": {"name": format!("data-{member}"), "creationTimestamp": "2026-11-20T12:00:00Z",
            "labels": {"quorate.io/cluster": "sample", "quorate.io/member": member}},
        "spec": {"resources": {"requests": {"storage": requested}}},
        "status": {"phase": "Bound", "capacity": {"storage": size}}})
    }

    fn event(kind: &str, name: &str, fields: Value) -> Value {
        let mut event = json!({"metadata": {"name": "e"}, "involvedObject": {"kind": kind, "name": name},
        "type": "Normal", "reason": "Happened", "message": "something\n happened"});
        event.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        event
    }

    fn certificate() -> Secret {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.not_before = rcgen::date_time_ymd(2026, 11, 13);
        params.not_after = rcgen::date_time_ymd(2027, 2, 11);
        let pem = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let mut secret: Secret = from(json!({"metadata": {"name": "sample-server-tls"}}));
        secret.data = Some([("tls.crt".to_owned(), ByteString(pem.into_bytes()))].into());
        secret
    }

    /// Returns a cluster with three members. One of them is about to leave, and one hasn't started.
    fn sample_objects() -> ClusterObjects {
        let cluster = json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster",
            "metadata": {"name": "sample", "namespace": "db", "generation": 4, "creationTimestamp": "2026-11-20T12:00:00Z"},
            "spec": {"replicas": 3},
            "status": {
                "observedGeneration": 4, "phase": "Changing", "message": "sample-c joins the cluster", "ready": "2/3",
                "leader": "sample-a", "version": "3.7.3", "image": "quorate:v3.7.3", "clusterId": "cdf8",
                "clientEndpoint": "https://sample-client.db.svc:2379", "clientSecret": "sample-client-tls",
                "recovery": {"number": 1, "survivor": "sample-a", "started": "2026-11-21T10:00:00Z", "isDone": true},
                "members": [
                    {"name": "sample-a", "id": "a1", "role": "Leader", "ready": true, "version": "3.7.3",
                     "databaseSize": "16Mi", "node": "node-1"},
                    {"name": "sample-b", "id": "b2", "role": "Follower", "ready": false,
                     "message": "ErrImagePull: no such image"},
                ],
                "step": {"kind": "Announce", "member": "sample-c", "reason": "sample-c joins the cluster", "since": "2026-11-23T11:59:48Z"},
                "conditions": [
                    {"type": "Available", "status": "True", "reason": "AsWanted", "message": "", "lastTransitionTime": "2026-11-20T12:00:00Z"},
                    {"type": "Progressing", "status": "True", "reason": "Growing", "message": "", "lastTransitionTime": "2026-11-20T12:00:00Z"},
                    {"type": "Degraded", "status": "True", "reason": "MembersMissing", "message": "", "lastTransitionTime": "2026-11-23T11:00:00Z"},
                    {"type": "QuorumHealthy", "status": "False", "reason": "NoSpareMember", "message": "", "lastTransitionTime": "2026-11-23T11:50:00Z"},
                    {"type": "Ready", "status": "False", "reason": "Growing", "message": "", "lastTransitionTime": "2026-11-23T11:00:00Z"},
                ],
            },
        });
        let gauges = |committed, applied| Gauges {
            committed: Some(committed),
            applied: Some(applied),
            database_bytes: Some(24 << 20),
            quota_bytes: Some(2 << 30),
        };
        ClusterObjects {
            cluster: from(cluster),
            members: vec![
                from(etcd_member("sample-a", None)),
                from(etcd_member("sample-b", Some("Replaced"))),
                from(etcd_member("sample-c", None)),
            ],
            pods: vec![from(pod("sample-a", 0)), from(pod("sample-b", 7))],
            pvcs: vec![
                from(volume("sample-a", "1Gi", "2Gi")),
                from(volume("sample-b", "1Gi", "1Gi")),
                from(volume("sample-old", "1Gi", "1Gi")),
            ],
            secrets: vec![certificate(), from(json!({"metadata": {"name": "no-certificate"}}))],
            schedules: Vec::new(),
            backups: Vec::new(),
            has_operator: Some(true),
            events: vec![
                from(event("Pod", "somebody-else", json!({"lastTimestamp": "2026-11-23T11:59:00Z"}))),
                from(event(
                    "EtcdCluster",
                    "sample",
                    json!({"eventTime": "2026-11-23T11:58:00.000000Z",
                "series": {"count": 3, "lastObservedTime": "2026-11-23T11:59:30.000000Z"}}),
                )),
                from(event("Pod", "sample-a", json!({"lastTimestamp": "2026-11-23T11:00:00Z", "count": 1}))),
            ],
            gauges: BTreeMap::from([
                ("sample-a".to_owned(), gauges(1000, 1000)),
                ("sample-b".to_owned(), gauges(990, 960)),
            ]),
            warnings: Vec::new(),
            now: "2026-11-23T12:00:00Z".parse().unwrap(),
        }
    }

    #[test]
    fn status_output_matches_expected_layout() {
        let wanted = "\
db/sample: Changing
  sample-c joins the cluster

  Doing     Announce sample-c for 12s
  Ready     2/3
  Leader    sample-a
  Version   3.7.3 (quorate:v3.7.3)
  Clients   https://sample-client.db.svc:2379 with the certificate in Secret sample-client-tls
  Quota     2Gi
  Recovery  number 1, from the data of sample-a, 2d ago
  Id        cdf8
  Age       3d

Problems
  CONDITION      STATUS  REASON          FOR
  Degraded       True    MembersMissing  60m
  QuorumHealthy  False   NoSpareMember   10m

Members
  NAME      ID  ROLE      READY  VERSION  DB    LAG  RESTARTS  NODE    VOLUME         SIZE
  sample-a  a1  Leader    yes    3.7.3    24Mi  0    0         node-1  data-sample-a  1Gi, 2Gi requested
  sample-b  b2  Follower  no     -        24Mi  40   7         -       data-sample-b  1Gi
  sample-c  a1  -         no     -        -     -    -         -       -              -

Messages about members
  NAME      MESSAGE
  sample-b  ErrImagePull: no such image

Certificates
  SECRET             ENDS
  sample-server-tls  in 79d

Unused volumes
  NAME             STATUS  SIZE  AGE
  data-sample-old  Bound   1Gi   3d

Last events
  AGE       TYPE    OBJECT              REASON    MESSAGE
  60m       Normal  Pod/sample-a        Happened  something happened
  30s (x3)  Normal  EtcdCluster/sample  Happened  something happened
";
        assert_eq!(text::render(&report(&sample_objects())), wanted);
    }

    #[test]
    fn cluster_without_status_hints_at_missing_operator() {
        let mut found = sample_objects();
        found.cluster.status = None;
        found.members.clear();
        found.pods.clear();
        found.pvcs.clear();
        found.secrets.clear();
        found.events.clear();
        found.gauges.clear();
        found.warnings = vec!["certificates are not shown: you may not list secrets in namespace db".to_owned()];
        let wanted = "\
db/sample: Unknown
  no operator has looked at it yet; is one running?

  Ready     0/3
  Age       3d

Note: certificates are not shown: you may not list secrets in namespace db
";
        assert_eq!(text::render(&report(&found)), wanted);
    }

    #[test]
    fn unobserved_generation_is_reported() {
        let mut found = sample_objects();
        assert!(!report(&found).is_behind);
        found.cluster.metadata.generation = Some(5);
        assert!(text::render(&report(&found)).contains("has not seen the last change"));
    }

    #[test]
    fn pvcs_of_deleted_cluster_are_reported() {
        let mut found = sample_objects();
        let mut old = volume("sample-old", "1Gi", "1Gi");
        old["metadata"]["annotations"] = json!({"quorate.io/data-of": "another uid"});
        found.pvcs[2] = from(old);
        let notes = report(&found).notes;
        assert!(
            notes.len() == 1 && notes[0].starts_with("data-sample-old have the data of another cluster"),
            "{notes:?}"
        );
    }

    #[test]
    fn no_pvc_is_reported_unused_when_members_cannot_be_listed() {
        let mut found = sample_objects();
        assert_eq!(report(&found).unused_volumes.len(), 1);
        found.members.clear();
        assert_eq!(report(&found).unused_volumes, []);
    }

    #[test]
    fn json_output_has_raw_numbers_and_timestamps() {
        let value = serde_json::to_value(report(&sample_objects())).unwrap();
        assert_eq!(value["members"][1]["lag"], 40);
        assert_eq!(value["members"][1]["databaseBytes"], 24 << 20);
        assert_eq!(value["members"][0]["role"], "Leader");
        assert_eq!(value["certificates"][0]["ends"], "2027-02-11T00:00:00Z");
        assert_eq!(value["events"][1]["count"], 3);
        assert_eq!(value["now"], "2026-11-23T12:00:00Z");
    }

    #[test]
    fn only_latest_events_are_shown_in_time_order() {
        let mut found = sample_objects();
        let minute = |minute: i64| Timestamp::from_second(60 * minute).unwrap().to_string();
        let many =
            (0..20).rev().map(|at| from(event("Pod", "sample-a", json!({"lastTimestamp": minute(at), "count": at}))));
        found.events = many.collect();
        let counts: Vec<i32> = report(&found).events.iter().map(|event| event.count).collect();
        assert_eq!(counts, [12, 13, 14, 15, 16, 17, 18, 19]);
    }

    #[test]
    fn backups_and_missing_operator_are_shown() {
        let (mut found, store) = (sample_objects(), json!({"s3": {"bucket": "b"}}));
        let backup = |finished: &str| {
            from(
                json!({"metadata": {"labels": {"quorate.io/schedule": "nightly"}}, "spec": {"clusterName": "sample", "store": store},
            "status": {"phase": "Completed", "clusterId": "cdf8", "finished": finished}}),
            )
        };
        found.backups = vec![backup("2026-11-22T03:00:00Z"), backup("2026-11-23T03:00:00Z")];
        let mut schedule = json!({"metadata": {"name": "nightly"}, "spec": {"clusterName": "sample", "schedule": "@daily", "store": store},
        "status": {"phase": "Running", "message": "its pod waits", "nextTime": "2026-11-24T00:00:00Z"}});
        found.schedules = vec![from(schedule.clone())];
        found.has_operator = Some(false);
        let shown = text::render(&report(&found));
        let window = "2026-11-24T00:00:00Z  2 backups from 2026-11-22T03:00:00Z to 2026-11-23T03:00:00Z";
        assert!(
            ["No operator runs", window, "nightly  its pod waits"].iter().all(|part| shown.contains(part)),
            "{shown}"
        );
        schedule["status"]["recorder"] = json!({"phase": "Recording"});
        found.schedules = vec![from(schedule)];
        assert!(text::render(&report(&found)).contains("from 2026-11-22T03:00:00Z to now"));
    }
}
