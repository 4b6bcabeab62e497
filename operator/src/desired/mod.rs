//! Builds the desired Kubernetes objects of a cluster. The functions are pure.
//!
//! - For each [`member`]: a [`pod`] with its [`flags`], and a PVC ([`volume`]).
//! - For each cluster: [`services`], a [`monitor`], and the root password Secret ([`auth`]).
//! - For each EtcdUser: its account and Secret ([`user`]).
//! - [`backup`]: everything that runs `quorate-backup`.
//! - [`inherited`]: the user's labels on PVCs and Secrets. [`requested_storage`]: PVCs that an edit has outdated.
//! - [`name`]: object names and URLs.
//! - [`quantity`]: Kubernetes quantities. [`database`]: sizes and times that depend on the data.
//! - [`platform`]: operator-wide pod settings.
//! - [`defaults`]: the fingerprint of the operator's defaults.

pub mod auth;
pub mod backup;
pub mod database;
pub mod defaults;
pub mod flags;
pub mod inherited;
pub mod member;
pub mod monitor;
pub mod name;
pub mod platform;
pub mod pod;
pub mod quantity;
pub mod requested_storage;
pub mod services;
pub mod user;
pub mod volume;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;

/// Returns the metadata of an object that `owner` controls. Kubernetes deletes the object with its owner.
fn owned_by(owner: &impl Resource<DynamicType = ()>, name: String, labels: BTreeMap<String, String>) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: owner.meta().namespace.clone(),
        labels: Some(labels),
        owner_references: Some(owner.controller_owner_ref(&()).into_iter().collect()),
        ..ObjectMeta::default()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kube::ResourceExt;
    use serde_json::{Value, json};

    use super::backup::origin::BootstrapSource;
    use super::backup::worker::BackupCommand;
    use super::backup::{fetch, job, origin};
    use super::platform::Platform;
    use super::{member, monitor, pod, services, volume};
    use crate::crd::label;
    use crate::crd::member::Begins;
    use crate::crd::services::PodMonitor;
    use crate::crd::tls::Mode;
    use crate::crd::v1alpha1::{EtcdCluster, EtcdMember, EtcdRestore};

    const PARAMS: pod::PodParams<'static> = pod::PodParams {
        image: "image:1",
        restart_hash: None,
        certificates_hash: None,
        has_peer_certificates: true,
        has_external_peer: false,
        bootstrap_source: &BootstrapSource::Empty,
        worker_image: "worker:1",
        volume_bytes: None,
    };

    fn cluster(spec: Value) -> EtcdCluster {
        let mut cluster = EtcdCluster::new("a", serde_json::from_value(spec).unwrap());
        cluster.metadata.namespace = Some("ns".to_owned());
        cluster.metadata.uid = Some("uid".to_owned());
        cluster
    }

    fn seed(cluster: &EtcdCluster) -> EtcdMember {
        let mut seed = member::first(cluster, "a-x7k2p");
        seed.metadata.uid = Some("member-uid".to_owned());
        seed
    }

    fn pod_json(spec: Value) -> Value {
        let cluster = cluster(spec);
        let params = pod::PodParams { has_peer_certificates: cluster.spec.tls.peer.mode != Mode::Disabled, ..PARAMS };
        serde_json::to_value(pod::pod(&cluster, &seed(&cluster), &params)).unwrap()
    }

    fn flags(pod: &Value) -> Vec<String> {
        serde_json::from_value(pod["spec"]["containers"][0]["args"].clone()).unwrap()
    }

    fn pod_hash(pod: &Value) -> String {
        pod["metadata"]["annotations"][label::INTENT].as_str().unwrap().to_owned()
    }

    #[test]
    fn image_fields_override_parts_of_default_image() {
        let digest = "sha256:0f";
        for (spec, default, image) in [
            (json!({}), "repo/a:v1", "repo/a:v1"),
            (json!({}), "host:5000/a", "host:5000/a:latest"),
            (json!({}), "a:v1@sha256:0f", "a:v1@sha256:0f"),
            (json!({"version": "3.7.3"}), "host:5000/a", "host:5000/a:v3.7.3"),
            (json!({"version": "3.7.3"}), "a@sha256:0f", "a:v3.7.3"),
            (json!({"image": {"repository": "b"}}), "a:v1@sha256:0f", "b:v1"),
            (json!({"image": {"digest": digest}}), "a:v1", "a@sha256:0f"),
        ] {
            assert_eq!(pod::image(&cluster(spec.clone()), default), image, "{spec} {default}");
        }
    }

    #[test]
    fn pod_has_identity_flags_and_bootstrap_env() {
        let pod = pod_json(json!({}));
        let flags = flags(&pod);
        for flag in [
            "--name=a-x7k2p",
            "--data-dir=/var/lib/etcd/data",
            "--advertise-client-urls=https://a-x7k2p.a-peers.ns.svc:2379",
            "--initial-advertise-peer-urls=https://a-x7k2p.a-peers.ns.svc:2380",
            "--listen-metrics-urls=http://0.0.0.0:2381",
            "--client-cert-auth=true",
            "--peer-client-cert-auth=true",
            "--peer-cert-file=/etc/etcd/peer-tls/tls.crt",
        ] {
            assert!(flags.iter().any(|found| found == flag), "{flag} in {flags:?}");
        }
        assert_eq!(
            pod["spec"]["containers"][0]["env"],
            json!([
                {"name": "ETCD_ON_DATA_LOSS", "value": "stop"},
                {"name": "ETCD_INITIAL_CLUSTER", "value": "a-x7k2p=https://a-x7k2p.a-peers.ns.svc:2380"},
                state("ETCD_INITIAL_CLUSTER_STATE"),
                {"name": "ETCD_INITIAL_CLUSTER_TOKEN", "value": "a-uid"},
            ])
        );
        // The operator changes this annotation to `existing` once the member has bootstrapped the cluster.
        assert_eq!(pod["metadata"]["annotations"][label::STATE], "new");
    }

    /// Returns a downward API variable that reads the initial-cluster-state annotation.
    fn state(variable: &str) -> Value {
        let path = "metadata.annotations['quorate.io/initial-cluster-state']";
        json!({"name": variable, "valueFrom": {"fieldRef": {"fieldPath": path}}})
    }

    #[test]
    fn joining_members_have_initial_cluster_state_existing() {
        let cluster = cluster(json!({}));
        for begins in [Begins::Joining, Begins::Joined] {
            let mut member = seed(&cluster);
            member.spec.begins = begins;
            let pod = serde_json::to_value(pod::pod(&cluster, &member, &PARAMS)).unwrap();
            assert_eq!(pod["spec"]["containers"][0]["env"][2]["value"], "existing");
            assert_eq!(pod["metadata"]["annotations"][label::STATE], Value::Null);
        }
    }

    #[test]
    fn settings_become_flags_with_extra_args_last() {
        let pod = pod_json(json!({
            "tls": {"client": {"mode": "Disabled"}, "peer": {"mode": "Disabled"}},
            "etcd": {"quotaBackendBytes": 4294967296i64, "heartbeatIntervalMs": 50, "autoCompaction": {"retention": "1h"},
                "extraArgs": ["--max-learners=2"]},
        }));
        let flags = flags(&pod);
        for flag in [
            "--quota-backend-bytes=4294967296",
            "--heartbeat-interval=50",
            "--auto-compaction-retention=1h",
            "--auto-compaction-mode=periodic",
        ] {
            assert!(flags.iter().any(|found| found == flag), "{flag} in {flags:?}");
        }
        assert_eq!(flags.last().unwrap(), "--max-learners=2");
        assert!(flags.iter().all(|flag| !flag.contains("https") && !flag.contains("cert")), "{flags:?}");
        assert_eq!(pod["spec"]["volumes"].as_array().unwrap().len(), 1);
    }

    #[test]
    fn quota_is_half_of_volume_below_4_gib() {
        for (size, quota) in [("1Gi", Some("536870912")), ("4Gi", None), ("8Gi", None)] {
            let flags = flags(&pod_json(json!({"storage": {"size": size}})));
            let found = flags.iter().find_map(|flag| flag.strip_prefix("--quota-backend-bytes="));
            assert_eq!(found, quota, "of {size}");
        }
    }

    /// The backend quota must follow the PVCs' actual size, because the StorageClass may not support expanding them to
    /// the requested size.
    #[test]
    fn quota_grows_only_after_pvcs_expand() {
        let cluster = cluster(json!({"storage": {"size": "3Gi"}}));
        for (volume_bytes, quota) in [(None, 3 << 29), (Some(1_073_741_824.0), 1 << 29), (Some(5e9), 3 << 29)] {
            let params = pod::PodParams { volume_bytes, ..PARAMS };
            let flags = flags(&serde_json::to_value(pod::pod(&cluster, &seed(&cluster), &params)).unwrap());
            assert!(flags.contains(&format!("--quota-backend-bytes={quota}")), "{volume_bytes:?}: {flags:?}");
        }
    }

    #[test]
    fn allow_plaintext_serves_http_and_https_on_one_port() {
        let flags = flags(&pod_json(json!({"tls": {"client": {"allowPlaintext": true}}})));
        let listen = "--listen-client-urls=https://0.0.0.0:2379,http://0.0.0.0:2379";
        assert!(flags.iter().any(|flag| flag == listen), "{flags:?}");
    }

    #[test]
    fn pod_meets_restricted_pod_security_standard() {
        let spec = &pod_json(json!({}))["spec"];
        assert_eq!(spec["securityContext"]["runAsNonRoot"], true);
        assert_eq!(spec["securityContext"]["seccompProfile"]["type"], "RuntimeDefault");
        assert_eq!(spec["automountServiceAccountToken"], false);
        let own = &spec["containers"][0]["securityContext"];
        assert_eq!(
            *own,
            json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "readOnlyRootFilesystem": true})
        );
    }

    #[test]
    fn default_uid_and_gid_are_omitted_when_platform_assigns_them() {
        let context = |template: Value| {
            let cluster = cluster(json!({"podTemplate": template}));
            let platform = Platform { assigns_ids: Some(true), ..Platform::default() };
            let pod = platform.apply(pod::pod(&cluster, &seed(&cluster), &PARAMS));
            json!(pod.spec.unwrap().security_context)
        };
        let own = context(json!({}));
        assert_eq!(
            (&own["runAsUser"], &own["runAsGroup"], &own["fsGroup"]),
            (&Value::Null, &Value::Null, &Value::Null)
        );
        assert_eq!((&own["runAsNonRoot"], &own["seccompProfile"]["type"]), (&json!(true), &json!("RuntimeDefault")));
        assert_eq!(context(json!({"securityContext": {"runAsUser": 1000}})), json!({"runAsUser": 1000}));
    }

    #[test]
    fn member_with_pvc_is_safe_to_evict_by_default() {
        let annotation = |spec: Value| pod_json(spec)["metadata"]["annotations"][label::EVICTABLE].clone();
        assert_eq!(annotation(json!({})), "true");
        assert_eq!(annotation(json!({"podTemplate": {"annotations": {label::EVICTABLE: "false"}}})), "false");
        assert_eq!(annotation(json!({"storage": {"medium": "Memory"}})), Value::Null);
    }

    #[test]
    fn backup_download_pod_is_not_marked_safe_to_evict() {
        for (annotations, expected) in [(json!({}), Value::Null), (json!({label::EVICTABLE: "false"}), json!("false"))]
        {
            let cluster = cluster(json!({"podTemplate": {"annotations": annotations}}));
            let template = fetch::standalone_pod(pod::pod(&cluster, &seed(&cluster), &PARAMS), BTreeMap::new());
            assert_eq!(json!(template)["metadata"]["annotations"][label::EVICTABLE], expected);
        }
    }

    #[test]
    fn computed_pod_hash_matches_pod_annotation() {
        let cluster = cluster(json!({"podTemplate": {"labels": {"a": "b"}, "annotations": {"c": "d"}}}));
        let member = seed(&cluster);
        let found = pod::pod(&cluster, &member, &PARAMS).annotations()[label::INTENT].clone();
        assert_eq!(found, pod::spec_hash(&cluster, &member, &PARAMS));
    }

    #[test]
    fn pod_hash_changes_only_when_restart_is_needed() {
        let same = pod_hash(&pod_json(json!({})));
        assert_eq!(pod_hash(&pod_json(json!({"replicas": 5}))), same);
        // Label and annotation changes need a new pod, because tools such as sidecar injectors read them only at pod
        // creation.
        assert_ne!(pod_hash(&pod_json(json!({"podTemplate": {"labels": {"team": "x"}}}))), same);
        assert_ne!(
            pod_hash(&pod_json(json!({"podTemplate": {"annotations": {"quorate.io/restarted-at": "now"}}}))),
            same
        );
        assert_ne!(pod_hash(&pod_json(json!({"etcd": {"logLevel": "debug"}}))), same);
        assert_ne!(pod_hash(&pod_json(json!({"resources": {"limits": {"memory": "1Gi"}}}))), same);

        let cluster = cluster(json!({}));
        let mut joined = seed(&cluster);
        joined.spec.begins = Begins::Joined;
        assert_eq!(pod_hash(&serde_json::to_value(pod::pod(&cluster, &joined, &PARAMS)).unwrap()), same);
        // Members hot-reload certificates, but some need a restart to load a new CA.
        let params = |params| serde_json::to_value(pod::pod(&cluster, &joined, &params)).unwrap();
        let annotated = params(pod::PodParams { certificates_hash: Some("c0ffee"), ..PARAMS });
        assert_eq!(
            (pod_hash(&annotated), &annotated["metadata"]["annotations"][label::CERTIFICATES]),
            (same.clone(), &json!("c0ffee"))
        );
        assert_ne!(pod_hash(&params(pod::PodParams { restart_hash: Some("c0ffee"), ..PARAMS })), same);
    }

    #[test]
    fn pvc_has_no_owner_and_pod_is_owned_by_etcd_member() {
        let cluster = cluster(json!({"storage": {"storageClassName": ""}}));
        let member = seed(&cluster);
        let pvc = volume::pvc(&cluster, &member::joining(&cluster, "a-x7k2p", cluster.spec.tls.peer.mode));
        assert_eq!(pvc.name_any(), "data-a-x7k2p");
        assert_eq!(pvc.metadata.owner_references, None);
        assert!(!pvc.labels().contains_key(volume::INSTANCE_LABEL), "Argo CD prunes ownerless objects with this label");
        assert_eq!(pvc.annotations()["argocd.argoproj.io/sync-options"], "Prune=false");
        assert_eq!(pvc.spec.unwrap().storage_class_name.as_deref(), Some(""), "empty must differ from unset");
        let owners = pod::pod(&cluster, &member, &PARAMS).metadata.owner_references.unwrap();
        assert_eq!((owners[0].kind.as_str(), owners[0].uid.as_str()), ("EtcdMember", "member-uid"));
    }

    /// Returns the endpoint and the target labels of a cluster's PodMonitor.
    fn monitored(name: &str, settings: Value) -> (Value, Value) {
        let mut cluster = cluster(json!({}));
        cluster.metadata.name = Some(name.to_owned());
        let settings: PodMonitor = serde_json::from_value(settings).unwrap();
        let monitor = json!(monitor::pod_monitor(&cluster, &settings));
        (monitor["spec"]["podMetricsEndpoints"][0].clone(), monitor["spec"]["podTargetLabels"].clone())
    }

    #[test]
    fn cluster_gets_pod_monitor_with_default_labels_unless_it_has_its_own() {
        let default = [("release".to_owned(), "stack".to_owned())].into();
        for (own, default, expected) in [
            (Value::Null, Some(&default), json!({"labels": {"release": "stack"}})),
            (Value::Null, None, Value::Null),
            (json!({"job": "j"}), Some(&default), json!({"job": "j", "labels": {"release": "stack"}})),
            (json!({"labels": {"a": "b"}}), Some(&default), json!({"labels": {"a": "b"}})),
            (json!({}), None, json!({})),
        ] {
            let cluster = cluster(json!({"monitoring": {"podMonitor": own}}));
            assert_eq!(json!(monitor::settings(&cluster, default)), expected);
        }
    }

    #[test]
    fn pod_monitor_of_other_job_has_member_and_cluster_target_labels() {
        let (endpoint, labels) = monitored("a", json!({"job": "other"}));
        assert_eq!(endpoint["metricRelabelings"], Value::Null);
        assert_eq!(labels, json!([label::MEMBER, label::CLUSTER]));
    }

    /// etcd's alerting rules apply to Prometheus jobs that match `.*etcd.*`. They group members into a cluster by
    /// dropping the labels `instance` and `pod`. Another per-member label would make each member look like a cluster.
    #[test]
    fn pod_monitor_omits_member_target_label_for_etcd_alert_rules() {
        for (name, settings, job) in
            [("a", json!({"job": "etcd/a"}), json!("etcd/a")), ("b", json!({}), json!("etcd/ns/b"))]
        {
            let (endpoint, labels) = monitored(name, settings);
            assert_eq!((&endpoint["relabelings"][0]["replacement"], &labels), (&job, &json!([label::CLUSTER])));
            let member = json!([{"sourceLabels": ["pod"], "targetLabel": "quorate_io_member"}]);
            assert_eq!(endpoint["metricRelabelings"], member);
        }
    }

    /// Returns the command line and the environment of a container that uses this store.
    fn args_and_env(store: Value, worker: Value) -> (Vec<String>, Value) {
        let mut command = BackupCommand::new("take");
        command.store(&serde_json::from_value(store).unwrap(), "ns", "a");
        let container = command.container("worker:1", &serde_json::from_value(worker).unwrap());
        (container.args.unwrap(), json!(container.env))
    }

    #[test]
    fn object_store_region_and_endpoint_flags_follow_spec() {
        let option = |store: Value, key: &str| {
            let start = format!("--store-option={key}=");
            args_and_env(store, json!({})).0.iter().find_map(|flag| Some(flag.strip_prefix(&start)?.to_owned()))
        };
        // With IAM workload identity, the region is injected into the pod's environment.
        assert_eq!(option(json!({"s3": {"bucket": "b"}}), "aws_region"), None);
        assert_eq!(option(json!({"s3": {"bucket": "b", "region": "r"}}), "aws_region").as_deref(), Some("r"));
        for (given, is_in_host, endpoint) in [
            ("https://s3.test:9000", false, "https://s3.test:9000"),
            ("https://s3.test:9000", true, "https://b.s3.test:9000"),
            ("https://b.s3.test:9000", true, "https://b.s3.test:9000"),
            ("https://big.test", true, "https://b.big.test"),
            // Endpoints that already contain the bucket name are used unchanged.
            ("https://b:9000", true, "https://b:9000"),
            ("https://eu.b.test", true, "https://eu.b.test"),
        ] {
            let store = json!({"s3": {"bucket": "b", "endpoint": given, "virtualHostedStyle": is_in_host}});
            assert_eq!(option(store, "aws_endpoint").as_deref(), Some(endpoint));
        }
        let azure =
            json!({"azure": {"account": "a", "container": "c", "endpoint": "https://a.blob.core.usgovcloudapi.net"}});
        let endpoint = option(azure, "azure_storage_endpoint");
        assert_eq!(endpoint.as_deref(), Some("https://a.blob.core.usgovcloudapi.net"));
    }

    #[test]
    fn backup_container_gets_extra_env_without_duplicates() {
        let proxy = json!([{"name": "HTTPS_PROXY", "value": "http://proxy.test:3128"}]);
        assert_eq!(args_and_env(json!({"s3": {"bucket": "b"}}), json!({"extraEnv": proxy})).1, proxy);
        // `extraEnv` replaces the operator's variable of the same name.
        let token = json!([{"name": "AWS_SESSION_TOKEN", "value": "t"}]);
        let store = json!({"s3": {"bucket": "b", "credentialsSecret": "keys"}});
        let names = args_and_env(store, json!({"extraEnv": token})).1;
        let names: Vec<&Value> = names.as_array().unwrap().iter().map(|variable| &variable["name"]).collect();
        assert_eq!(names, ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]);
    }

    #[test]
    fn memory_medium_uses_storage_size_as_size_limit() {
        let pod = pod_json(json!({"storage": {"medium": "Memory", "size": "2Gi"}}));
        assert_eq!(
            pod["spec"]["volumes"][0],
            json!({"name": "data", "emptyDir": {"medium": "Memory", "sizeLimit": "2Gi"}})
        );
    }

    #[test]
    fn pre_stop_sleep_is_at_most_third_of_grace_period() {
        for (given, seconds) in [(30, json!(3)), (6, json!(2)), (2, Value::Null)] {
            let pod = pod_json(json!({"podTemplate": {"terminationGracePeriodSeconds": given}}));
            assert_eq!(pod["spec"]["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"], seconds, "of {given}");
        }
    }

    #[test]
    fn client_service_selects_voters_and_peer_service_all_pods() {
        let cluster = cluster(json!({}));
        let client = services::client(&cluster).spec.unwrap();
        assert_eq!(client.selector.unwrap()[label::VOTER], "true");
        let peers = services::peers(&cluster).spec.unwrap();
        assert_eq!((peers.cluster_ip.as_deref(), peers.publish_not_ready_addresses), (Some("None"), Some(true)));
        assert!(!peers.selector.unwrap().contains_key(label::VOTER));
    }

    #[test]
    fn service_is_dual_stack_only_when_requested() {
        let policy = |client: Value| {
            let cluster = cluster(json!({"services": {"client": client}}));
            services::client(&cluster).spec.unwrap().ip_family_policy
        };
        assert_eq!(policy(json!({})), None);
        assert_eq!(policy(json!({"ipFamilyPolicy": "PreferDualStack"})).as_deref(), Some("PreferDualStack"));
    }

    #[test]
    fn pdb_keeps_quorum_of_larger_of_current_and_desired_size() {
        for (wanted, voting, floor) in [(3, 3, 2), (1, 5, 3), (5, 3, 3), (1, 1, 1), (2, 2, 2)] {
            let pdb = services::pdb(&cluster(json!({"replicas": wanted})), voting, 0, false);
            let found = serde_json::to_value(pdb.spec.unwrap().min_available).unwrap();
            assert_eq!(found, json!(floor), "{wanted} wanted, {voting} voting");
        }
    }

    #[test]
    fn pdb_blocks_eviction_when_it_would_lose_data() {
        let cluster = cluster(json!({"replicas": 3, "disruption": {"unhealthyPodEvictionPolicy": "AlwaysAllow"}}));
        let pdb = serde_json::to_value(services::pdb(&cluster, 3, 2, true)).unwrap();
        assert_eq!(pdb["spec"]["minAvailable"], 3);
        assert_eq!(pdb["spec"]["unhealthyPodEvictionPolicy"], "IfHealthyBudget");
    }

    fn spanning(how: Value) -> EtcdCluster {
        let mut bootstrap = json!({
            "peerUrl": "https://$(MEMBER).east.example.test:2380",
            "clientUrl": "https://$(MEMBER).east.example.test:2379",
            "members": ["east-1"],
        });
        bootstrap.as_object_mut().unwrap().extend(how.as_object().unwrap().clone());
        cluster(json!({"replicas": 1, "bootstrap": {"spanning": bootstrap}}))
    }

    #[test]
    fn initial_members_of_spanning_cluster_get_discovery_env() {
        let list = "east-1=https://east-1.east.example.test:2380,west-1=https://west-1.west.example.test:2380";
        for (how, expected) in [
            (
                json!({"static": {"initialCluster": list, "token": "t"}}),
                json!([
                    {"name": "ETCD_INITIAL_CLUSTER", "value": list},
                    state("ETCD_INITIAL_CLUSTER_STATE"),
                    {"name": "ETCD_INITIAL_CLUSTER_TOKEN", "value": "t"},
                ]),
            ),
            (
                json!({"discovery": {"url": "https://discovery.test/t"}}),
                json!([{"name": "ETCD_DISCOVERY", "value": "https://discovery.test/t"}]),
            ),
            (
                json!({"dns": {"domain": "example.test", "token": "t"}}),
                json!([
                    {"name": "ETCD_DISCOVERY_SRV", "value": "example.test"},
                    {"name": "ETCD_INITIAL_CLUSTER_STATE", "value": "new"},
                    {"name": "ETCD_INITIAL_CLUSTER_TOKEN", "value": "t"},
                ]),
            ),
        ] {
            let cluster = spanning(how);
            let mut member = member::initial_spanning(&cluster, cluster.spec.spanning().unwrap(), "east-1");
            let first = serde_json::to_value(pod::pod(&cluster, &member, &PARAMS)).unwrap();
            let variables = first["spec"]["containers"][0]["env"].as_array().unwrap();
            assert_eq!(variables[0], json!({"name": "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION", "value": "true"}));
            assert_eq!(variables[2..], *expected.as_array().unwrap());
            let advertised = "--initial-advertise-peer-urls=https://east-1.east.example.test:2380";
            assert!(flags(&first).iter().any(|flag| flag == advertised), "{first:#}");
            // After the bootstrap, a new pod for the member gets the initial cluster state `existing`. The hash of the
            // pod spec must stay the same, or the operator would restart the member.
            member.spec.begins = Begins::Joined;
            let later = serde_json::to_value(pod::pod(&cluster, &member, &PARAMS)).unwrap();
            assert_eq!(later["spec"]["containers"][0]["env"][3]["value"], "existing");
            assert_eq!(pod_hash(&first), pod_hash(&later));
        }
    }

    #[test]
    fn pdb_counts_voters_in_other_kubernetes_clusters() {
        let cluster = cluster(json!({"replicas": 1}));
        for (own, elsewhere, floor) in [(1, 2, 0), (2, 1, 1), (3, 2, 1), (3, 0, 2)] {
            let pdb = serde_json::to_value(services::pdb(&cluster, own, elsewhere, false)).unwrap();
            assert_eq!(pdb["spec"]["minAvailable"], floor, "{own} here and {elsewhere} elsewhere");
        }
    }

    #[test]
    fn fetched_data_with_auth_enabled_cannot_lock_out_operator() {
        let plaintext = |auth| json!({"tls": {"client": {"mode": "Disabled"}}, "auth": auth});
        let reset = "--root-password-file=/etc/quorate/root/password";
        for (spec, flag, secret) in [
            (json!({"auth": {"enabled": true, "rootSecret": "root"}}), None, None),
            (plaintext(json!({})), Some("--refuse-authentication"), None),
            (plaintext(json!({"rootSecret": "root"})), Some(reset), Some("root")),
            (plaintext(json!({"enabled": true, "rootSecret": "root"})), Some(reset), Some("a-operator-login")),
        ] {
            let cluster = cluster(spec);
            let store = json!({"store": {"volume": {"claimName": "c"}, "prefix": ""}});
            let source =
                origin::RestoreSource::from_origin(&serde_json::from_value(store).unwrap(), &cluster, None).unwrap();
            let from = BootstrapSource::Backup(Box::new(source));
            let (command, _) = origin::fetch_command(&from, &cluster, &seed(&cluster)).unwrap();
            let found = command.arguments.iter().find(|flag| flag.contains("password") || flag.contains("refuse"));
            assert_eq!(command.arguments.contains(&"--enable-authentication".to_owned()), cluster.spec.auth.enabled);
            let mounted = command.volumes.iter().find_map(|volume| volume.secret.as_ref()?.secret_name.as_deref());
            assert_eq!((found.map(String::as_str), mounted), (flag, secret));
        }
    }

    #[test]
    fn second_restore_bumps_above_the_first() {
        let mut cluster = cluster(json!({}));
        cluster.status = serde_json::from_value(json!({"restored": {"revision": 7, "bumpedTo": 1007}})).unwrap();
        let store = serde_json::from_value(json!({"store": {"volume": {"claimName": "c"}, "prefix": ""}})).unwrap();
        let source = origin::RestoreSource::from_origin(&store, &cluster, None).unwrap();
        let fetch = origin::fetch_command(&BootstrapSource::Backup(Box::new(source)), &cluster, &seed(&cluster));
        assert!(fetch.unwrap().0.arguments.contains(&"--bump-above=1007".to_owned()));
    }

    #[test]
    fn root_password_does_not_change_member_pods() {
        let pod = |auth| {
            let cluster = cluster(json!({"tls": {"client": {"mode": "Disabled"}}, "auth": auth}));
            pod::pod(&cluster, &seed(&cluster), &PARAMS)
        };
        assert_eq!(pod(json!({"enabled": true, "rootSecret": "root"})), pod(json!({})));
    }

    #[test]
    fn migration_passes_client_certificate_only_if_secret_has_one() {
        let cluster = cluster(json!({"bootstrap": {"migrate": {"endpoints": ["https://a:1"], "tlsSecret": "tls"}}}));
        for has_only_ca in [true, false] {
            let source = origin::SourceEtcd { spec: cluster.spec.migrate().unwrap().clone(), has_only_ca };
            let from = BootstrapSource::Etcd(Box::new(source));
            let line = origin::fetch_command(&from, &cluster, &seed(&cluster)).unwrap().0.arguments.join(" ");
            assert_eq!((line.contains("--cacert="), line.contains("--cert=")), (true, !has_only_ca), "{line}");
        }
    }

    /// The init container reruns after a node reboot. The user may have deleted the Secrets by then.
    #[test]
    fn restored_member_mounts_backup_secrets_as_optional() {
        let cluster = cluster(json!({}));
        let origin = json!({"store": {"s3": {"bucket": "b", "credentialsSecret": "keys", "caSecret": "ca"}},
        "encryption": {"identitySecret": "identity"}});
        let source =
            origin::RestoreSource::from_origin(&serde_json::from_value(origin).unwrap(), &cluster, None).unwrap();
        let from = BootstrapSource::Backup(Box::new(source));
        let pod = pod::pod(&cluster, &seed(&cluster), &pod::PodParams { bootstrap_source: &from, ..PARAMS });
        let pod = serde_json::to_value(pod).unwrap();
        let variables = pod["spec"]["initContainers"][0]["env"].as_array().unwrap().iter();
        let volumes = pod["spec"]["volumes"].as_array().unwrap().iter();
        let keys = variables.map(|variable| &variable["valueFrom"]["secretKeyRef"]).filter(|key| key["name"] == "keys");
        let is_of_backup = |secret: &&Value| secret["secretName"] == "ca" || secret["secretName"] == "identity";
        let files = volumes.map(|volume| &volume["secret"]).filter(is_of_backup);
        let optional: Vec<&Value> = keys.chain(files).map(|secret| &secret["optional"]).collect();
        assert_eq!(optional, [&json!(true); 5]);
    }

    #[test]
    fn backup_download_job_shares_member_scheduling_and_service_account() {
        let toleration = |key: &str| json!({"key": key, "operator": "Exists"});
        let cluster = cluster(json!({"podTemplate": {
        "labels": {"team": "storage"}, "nodeSelector": {"disk": "fast"}, "tolerations": [toleration("etcd")],
        "antiAffinity": "Required", "securityContext": {"runAsUser": 1000, "fsGroup": 1000}}}));
        let restore: EtcdRestore = serde_json::from_value(json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdRestore",
        "metadata": {"name": "r", "namespace": "ns", "uid": "restore-uid"},
        "spec": {"clusterName": "a", "origin": {"store": {"s3": {"bucket": "b"}}, "worker": {
            "serviceAccountName": "reader", "labels": {"azure.workload.identity/use": "true"}, "annotations": {"note": "x"},
            "nodeSelector": {"zone": "z"}, "tolerations": [toleration("batch")], "priorityClassName": "high"}}}}))
    .unwrap();
        let source = origin::RestoreSource::from_origin(restore.spec.origin.as_ref().unwrap(), &cluster, None).unwrap();
        let first = member::first_for_restore(&cluster, "restore-uid");
        let params = pod::PodParams { bootstrap_source: &BootstrapSource::Backup(Box::new(source.clone())), ..PARAMS };
        let member = serde_json::to_value(pod::pod(&cluster, &first, &params)).unwrap();
        let job = serde_json::to_value(job::fetch(&restore, &cluster, &first, source, PARAMS.worker_image)).unwrap();
        let fetch_pod = &job["spec"]["template"];
        for field in ["serviceAccountName", "nodeSelector", "tolerations", "priorityClassName", "securityContext"] {
            assert!(!member["spec"][field].is_null(), "{field} of {member:#}");
            assert_eq!(fetch_pod["spec"][field], member["spec"][field], "{field}");
        }
        assert_eq!(fetch_pod["spec"]["containers"], member["spec"]["initContainers"]);
        assert_eq!(fetch_pod["spec"]["containers"][0]["env"], json!([state("QUORATE_MEMBER_STATE")]));
        assert_eq!(fetch_pod["spec"]["nodeSelector"], json!({"disk": "fast", "zone": "z"}));
        assert_eq!(fetch_pod["metadata"]["annotations"], json!({"note": "x"}));
        assert_eq!(fetch_pod["metadata"]["labels"]["azure.workload.identity/use"], "true");
        for label in ["azure.workload.identity/use", "team"] {
            assert_eq!(fetch_pod["metadata"]["labels"][label], member["metadata"]["labels"][label], "{label}");
        }
        // The pod that downloads the backup lacks the cluster label, so Services don't select it. It has no
        // anti-affinity, so it may share a node with a member that the restore replaces.
        assert_eq!(fetch_pod["metadata"]["labels"][label::CLUSTER], Value::Null);
        assert_eq!(fetch_pod["spec"]["affinity"], json!({}));
        let pvc = volume::pvc_for_restore(&restore, &cluster, &first, &BootstrapSource::Empty).unwrap();
        assert_eq!(fetch_pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"], json!(pvc.name_any()));
        assert!(volume::is_owned_by_restore(&pvc) && !volume::is_owned_by_restore(&volume::pvc(&cluster, &first)));
    }
}
