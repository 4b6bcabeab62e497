//! Uses `crd` as a program that was written for release 0.1.2 does. The literals name every field, so this file stops
//! compiling if a released struct changes or moves.

#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test is its report")]

use kube::CustomResourceExt;
use quorate_operator::crd::{self, v1alpha1};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn decode<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Asserts that the complete type has the same API path, and reads and writes the same JSON.
fn assert_same_resource<Complete, Released>(released: &Released)
where
    Complete: CustomResourceExt + Serialize + DeserializeOwned,
    Released: CustomResourceExt + Serialize,
{
    assert_eq!(Complete::api_resource(), Released::api_resource());
    assert_eq!(json!(decode::<Complete>(json!(released))), json!(released));
}

#[test]
fn cluster_literal_matches_complete_type() {
    let spec = crd::cluster::EtcdClusterSpec {
        replicas: 1,
        version: None,
        image: Default::default(),
        image_pull_secrets: Vec::new(),
        storage: Default::default(),
        resources: Default::default(),
        etcd: Default::default(),
        tls: Default::default(),
        auth: Default::default(),
        bootstrap: None,
        cut_over: false,
        pod_template: Default::default(),
        services: Default::default(),
        disruption: Default::default(),
        monitoring: Default::default(),
        repair: Default::default(),
        maintenance: Default::default(),
        recovery: None,
        paused: false,
    };
    let status = crd::status::EtcdClusterStatus {
        observed_generation: None,
        phase: None,
        message: None,
        ready: None,
        replicas: 1,
        ready_replicas: 1,
        replicas_before_hibernation: None,
        voters: 1,
        selector: None,
        cluster_id: None,
        leader: None,
        version: None,
        image: None,
        database_size: None,
        volume_size: None,
        client_endpoint: None,
        client_secret: None,
        members: Vec::new(),
        maintenance: None,
        update: None,
        recovery: None,
        restored: None,
        migration: None,
        certificates: Vec::new(),
        auth: None,
        step: None,
        conditions: Vec::new(),
    };
    let cluster = crd::EtcdCluster { metadata: decode(json!({"name": "a"})), spec, status: Some(status) };
    assert_same_resource::<v1alpha1::EtcdCluster, _>(&cluster);
    cluster.validate_cel().unwrap();
    let view: crd::policy::ClusterPolicy = decode(json!(cluster));
    assert_eq!(view.spec, crd::policy::ClusterPolicySpec::default());
    assert_eq!(view.status, Some(crd::policy::ClusterPolicyStatus::default()));
}

#[test]
fn member_literal_matches_complete_type() {
    let spec = crd::member::EtcdMemberSpec {
        cluster: "a".to_owned(),
        token: "a".to_owned(),
        peer_url: "a".to_owned(),
        begins: crd::member::Begins::Forming,
        initial_cluster: None,
        id: None,
        incarnation: None,
        leaves: None,
    };
    let member = crd::EtcdMember { metadata: decode(json!({"name": "a"})), spec };
    assert_same_resource::<v1alpha1::EtcdMember, _>(&member);
}

#[test]
fn backup_literal_matches_complete_type() {
    let spec = crd::backup::EtcdBackupSpec {
        cluster_name: "a".to_owned(),
        store: decode(json!({"s3": {"bucket": "b"}})),
        compression: Default::default(),
        encryption: None,
        worker: Default::default(),
        deadline_seconds: 1,
        retries: 1,
        deletion_policy: Default::default(),
    };
    let status = crd::backup::EtcdBackupStatus {
        observed_generation: None,
        phase: None,
        message: None,
        id: None,
        location: None,
        revision: None,
        cluster_id: None,
        keys: None,
        database_size: None,
        stored_size: None,
        sha256: None,
        hash_kv: None,
        hash_compact_revision: None,
        started: None,
        finished: None,
        duration_seconds: None,
        failed_tries: 1,
        catalogue: None,
        conditions: Vec::new(),
    };
    let backup = crd::EtcdBackup { metadata: decode(json!({"name": "a"})), spec, status: Some(status) };
    assert_same_resource::<v1alpha1::EtcdBackup, _>(&backup);
}

#[test]
fn schedule_literal_matches_complete_type() {
    let spec = crd::schedule::EtcdBackupScheduleSpec {
        cluster_name: "a".to_owned(),
        schedule: "a".to_owned(),
        time_zone: "a".to_owned(),
        suspend: false,
        immediate: false,
        concurrency_policy: Default::default(),
        starting_deadline_seconds: 1,
        store: decode(json!({"s3": {"bucket": "b"}})),
        compression: Default::default(),
        encryption: None,
        worker: Default::default(),
        deadline_seconds: 1,
        retries: 1,
        retention: None,
        failed_history_limit: 1,
        recorder: None,
        rehearsal: None,
    };
    let status = crd::schedule::EtcdBackupScheduleStatus {
        observed_generation: None,
        phase: None,
        message: None,
        last_time: None,
        next_time: None,
        last_success: None,
        last_failure: None,
        consecutive_failures: 1,
        successes: 1,
        backups: 1,
        stored_size: None,
        recorder: None,
        rehearsal: None,
        conditions: Vec::new(),
    };
    let schedule = crd::EtcdBackupSchedule { metadata: decode(json!({"name": "a"})), spec, status: Some(status) };
    assert_same_resource::<v1alpha1::EtcdBackupSchedule, _>(&schedule);
}

#[test]
fn restore_literal_matches_complete_type() {
    let spec = crd::restore::EtcdRestoreSpec {
        cluster_name: "a".to_owned(),
        origin: decode(json!({"backupName": "b"})),
        confirm: None,
        old_volumes: crd::storage::Policy::Retain,
    };
    let status = crd::restore::EtcdRestoreStatus {
        observed_generation: None,
        phase: None,
        message: None,
        restored: None,
        source: None,
        started: None,
        finished: None,
        conditions: Vec::new(),
    };
    let restore = crd::EtcdRestore { metadata: decode(json!({"name": "a"})), spec, status: Some(status) };
    assert_same_resource::<v1alpha1::EtcdRestore, _>(&restore);
    assert_eq!(decode::<crd::undo::AnyRestore>(json!(restore)).to_full(), Some(restore));
}
