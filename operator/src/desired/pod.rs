//! A member's pod.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, Capabilities, Container, ContainerPort, EmptyDirVolumeSource, EnvVar, EnvVarSource, HTTPGetAction,
    Lifecycle, LifecycleHandler, ObjectFieldSelector, PersistentVolumeClaimVolumeSource, Pod, PodAffinityTerm,
    PodAntiAffinity, PodSecurityContext, PodSpec, Probe, SeccompProfile, SecretVolumeSource, SecurityContext,
    SleepAction, Volume, VolumeMount, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{Resource, ResourceExt};

use super::backup::origin::BootstrapSource;
use super::backup::{fetch, origin};
use super::{flags, member, name};
use crate::crd::bootstrap::Spanning;
use crate::crd::label;
use crate::crd::member::Begins;
use crate::crd::pod::AntiAffinity;
use crate::crd::repair::Auto;
use crate::crd::storage::Medium;
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::{EtcdCluster, EtcdMember};
use crate::digest;

/// Name of the container in which the server runs.
pub const CONTAINER: &str = "etcd";
/// UID in the operator's images. Any other UID works too.
const USER: i64 = 65532;
const FORCE_NEW_CLUSTER: &str = "ETCD_FORCE_NEW_CLUSTER";
/// A variable and not a flag, because etcd's image rejects unknown flags and only warns of unknown variables.
const ON_DATA_LOSS: &str = "ETCD_ON_DATA_LOSS";
/// How long a terminating member keeps serving. kube-proxy needs one or two seconds to remove the endpoint.
const PRE_STOP_SECONDS: i64 = 3;
/// Values of the annotation [`label::STATE`], and of etcd's flag `--initial-cluster-state`.
pub const NEW: &str = "new";
pub const EXISTING: &str = "existing";
const SKIP_SAN_VERIFICATION: &str = "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION";
/// Label with the zone of a node.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// Label with the host name of a node.
pub const HOST_LABEL: &str = "kubernetes.io/hostname";
/// Directory in which the data volume is mounted.
pub const DATA_MOUNT: &str = "/var/lib/etcd";

/// Pod inputs that don't come from the EtcdCluster spec.
pub struct PodParams<'a> {
    pub image: &'a str,
    /// Hash of the CAs, if members must restart to read them.
    pub restart_hash: Option<&'a str>,
    /// Hash of the certificates in the member's Secrets.
    pub certificates_hash: Option<&'a str>,
    /// Whether to mount the peer certificate.
    pub has_peer_certificates: bool,
    /// Whether a member has a peer URL with TLS outside this Kubernetes cluster.
    pub has_external_peer: bool,
    /// Data that the first member starts from.
    pub bootstrap_source: &'a BootstrapSource,
    /// Image of the init container that fetches `bootstrap_source`.
    pub worker_image: &'a str,
    /// Size of the smallest PVC, if any. It is below `storage.size` if the StorageClass can't expand it.
    pub volume_bytes: Option<f64>,
}

/// A conversion of a member's data directory to etcd's format.
pub struct Revert {
    /// An image of Quorate.
    pub image: String,
    /// The etcd release that will run, as `X.Y`.
    pub release: String,
}

/// Builds a member's pod.
pub fn pod(cluster: &EtcdCluster, member: &EtcdMember, params: &PodParams<'_>) -> Pod {
    let template = &cluster.spec.pod_template;
    let mut labels = template.labels.clone();
    labels.extend(member::labels(&cluster.name_any(), &member.name_any()));
    let mut spec = spec(cluster, member, params);
    let mut annotations = annotations(cluster, params);
    let mut without_resources = spec.clone();
    without_resources.containers.iter_mut().take(1).for_each(|server| server.resources = None);
    let hashes = [(label::INTENT, &spec), (label::RESIZABLE, &without_resources)];
    annotations.extend(hashes.map(|(key, spec)| (key.to_owned(), hash(cluster, spec, &annotations))));
    // Add the certificates annotation after hashing the pod spec. A changed hash would restart the member, which is
    // needless because members hot-reload certificates.
    annotations.extend(params.certificates_hash.map(|hash| (label::CERTIFICATES.to_owned(), hash.to_owned())));
    if is_safe_to_evict(cluster) {
        annotations.entry(label::EVICTABLE.to_owned()).or_insert_with(|| "true".to_owned());
    }
    if member.spec.begins == Begins::Forming {
        annotations.insert(label::STATE.to_owned(), NEW.to_owned());
        annotations.extend(
            auto_bootstrap_hash(cluster, params.bootstrap_source).map(|hash| (label::AUTO_BOOTSTRAP.to_owned(), hash)),
        );
    }
    // Add the bootstrap variables, such as `ETCD_INITIAL_CLUSTER`, after hashing the pod spec. They matter only at the
    // first start, so changing them must not restart the member.
    if let Some(container) = spec.containers.first_mut() {
        let variables = container.env.get_or_insert_default();
        // Remove this variable after hashing too, so that a scale-down doesn't restart the last members.
        if !has_own_data_loss_setting(cluster) && !must_stop_on_data_loss(cluster) {
            variables.retain(|variable| variable.name != ON_DATA_LOSS);
        }
        variables.extend(bootstrap_env(cluster, member));
    }
    let mut pod = Pod {
        metadata: ObjectMeta {
            name: Some(member.name_any()),
            namespace: cluster.namespace(),
            labels: Some(labels),
            annotations: Some(annotations),
            owner_references: Some(member.controller_owner_ref(&()).into_iter().collect()),
            ..ObjectMeta::default()
        },
        spec: Some(spec),
        status: None,
    };
    if member.spec.begins == Begins::Forming
        && let Some((command, worker)) = origin::fetch_command(params.bootstrap_source, cluster, member)
    {
        if fetch::needs_restart(cluster, params.bootstrap_source) {
            pod.annotations_mut().insert(label::RESTART_AFTER_FETCH.to_owned(), "true".to_owned());
        }
        fetch::add_init_container(&mut pod, command, worker, params.worker_image);
    }
    pod
}

/// Returns the value of the annotation [`label::AUTO_BOOTSTRAP`].
pub fn auto_bootstrap_hash(cluster: &EtcdCluster, source: &BootstrapSource) -> Option<String> {
    let auto = cluster.spec.auto_bootstrap()?;
    let of_schedule = match source {
        BootstrapSource::Backup(source) if auto.store.is_none() => {
            Some((&source.store, &source.encryption, &source.worker))
        }
        _ => None,
    };
    Some(digest::short(serde_json::to_string(&(auto, of_schedule)).ok()?))
}

/// Adds the init container that runs `revert`. It isn't part of the pod hash, so no member restarts to get rid of it.
pub fn add_revert_container(pod: &mut Pod, Revert { image, release }: Revert) {
    let spec = pod.spec.get_or_insert_default();
    let server = spec.containers.first().cloned().unwrap_or_default();
    let (data_dir, to) = (format!("--data-dir={}", data_dir()), format!("--to={release}"));
    spec.init_containers.get_or_insert_default().push(Container {
        name: "takeover-revert".to_owned(),
        image: Some(image),
        image_pull_policy: server.image_pull_policy,
        command: Some(vec!["/usr/local/bin/etcdutl".to_owned()]),
        args: Some(vec!["takeover".to_owned(), "revert".to_owned(), data_dir, to]),
        resources: server.resources,
        volume_mounts: server.volume_mounts,
        security_context: server.security_context,
        termination_message_policy: server.termination_message_policy,
        ..Container::default()
    });
}

fn data_dir() -> String {
    format!("{DATA_MOUNT}/data")
}

/// Returns whether the cluster autoscaler may evict members. That is safe if their data is on PVCs, because the PDB
/// preserves quorum. Members with in-memory storage would lose their data.
pub fn is_safe_to_evict(cluster: &EtcdCluster) -> bool {
    cluster.spec.storage.medium == Medium::Disk
}

/// Returns the pod hash, stored in [`label::INTENT`]. It changes when the pod must be recreated.
pub fn spec_hash(cluster: &EtcdCluster, member: &EtcdMember, params: &PodParams<'_>) -> String {
    hash(cluster, &spec(cluster, member, params), &annotations(cluster, params))
}

fn hash(cluster: &EtcdCluster, spec: &PodSpec, annotations: &BTreeMap<String, String>) -> String {
    let text = serde_json::to_string(&(spec, &cluster.spec.pod_template.labels, annotations)).unwrap_or_default();
    digest::short(text)
}

/// Returns the annotations that are part of the pod hash.
fn annotations(cluster: &EtcdCluster, params: &PodParams<'_>) -> BTreeMap<String, String> {
    let mut annotations = cluster.spec.pod_template.annotations.clone();
    annotations.extend(params.restart_hash.map(|hash| (label::TRUST.to_owned(), hash.to_owned())));
    annotations
}

fn bootstrap_env(cluster: &EtcdCluster, member: &EtcdMember) -> Vec<EnvVar> {
    if let (Some(spanning), Begins::Forming) = (cluster.spec.spanning(), member.spec.begins)
        && spanning.static_list.is_none()
    {
        return discovery_env(spanning, member);
    }
    let key = "ETCD_INITIAL_CLUSTER_STATE";
    let mut variables = vec![
        variable("ETCD_INITIAL_CLUSTER", member.spec.initial_cluster.clone().unwrap_or_default()),
        // The first member starts with the initial cluster state `new`. If its container later restarted on an empty
        // volume, it would bootstrap a second cluster. So the state is read from a pod annotation, which the operator
        // changes to `existing` after the bootstrap.
        if member.spec.begins == Begins::Forming { cluster_state_env(key) } else { variable(key, EXISTING.to_owned()) },
        variable("ETCD_INITIAL_CLUSTER_TOKEN", member.spec.token.clone()),
    ];
    if member.spec.begins == Begins::Recovering {
        variables.push(variable(FORCE_NEW_CLUSTER, "true".to_owned()));
    }
    variables
}

/// Returns the variables for bootstrapping by a discovery service or DNS SRV records.
fn discovery_env(spanning: &Spanning, member: &EtcdMember) -> Vec<EnvVar> {
    let mut pairs = Vec::new();
    if let Some(discovery) = &spanning.discovery {
        pairs.push(("ETCD_DISCOVERY", discovery.url.clone()));
        pairs.push(("ETCD_DISCOVERY_TOKEN", discovery.token.clone()));
        let endpoints = &discovery.endpoints;
        pairs.push(("ETCD_DISCOVERY_ENDPOINTS", (!endpoints.is_empty()).then(|| endpoints.join(","))));
    }
    if let Some(dns) = &spanning.dns {
        pairs.push(("ETCD_DISCOVERY_SRV", Some(dns.domain.clone())));
        pairs.push(("ETCD_DISCOVERY_SRV_NAME", dns.service_name.clone()));
        pairs.push(("ETCD_INITIAL_CLUSTER_STATE", Some("new".to_owned())));
        pairs.push(("ETCD_INITIAL_CLUSTER_TOKEN", Some(member.spec.token.clone())));
    }
    pairs.into_iter().filter_map(|(key, value)| Some(variable(key, value?))).collect()
}

/// Returns whether the pod runs with `--force-new-cluster`.
pub fn forces_new_cluster(pod: &Pod) -> bool {
    has_variable(pod, FORCE_NEW_CLUSTER)
}

/// Returns whether a server with corrupt data must exit, and leave its replacement to the operator. By default, it
/// would rejoin with a new ID on the same disk.
///
/// The operator can't replace one of two members, or the only one, so such a server keeps serving what it can read.
fn must_stop_on_data_loss(cluster: &EtcdCluster) -> bool {
    let spec = &cluster.spec;
    let is_decided = spec.replicas >= 3 || spec.spanning().is_some() || spec.repair.auto == Auto::Disabled;
    is_decided && !has_own_data_loss_setting(cluster)
}

/// The server refuses a setting that is given both as a flag and as a variable.
fn has_own_data_loss_setting(cluster: &EtcdCluster) -> bool {
    let settings = &cluster.spec.etcd;
    settings.extra_args.iter().any(|argument| argument.trim_start_matches('-').starts_with("on-data-loss"))
        || settings.extra_env.iter().any(|variable| variable.name == ON_DATA_LOSS)
}

/// Returns whether the pod's server would replace itself although the operator decides that, as after a scale-up.
pub fn would_replace_itself(cluster: &EtcdCluster, pod: &Pod) -> bool {
    must_stop_on_data_loss(cluster) && !has_variable(pod, ON_DATA_LOSS)
}

fn has_variable(pod: &Pod, name: &str) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers.flat_map(|container| container.env.iter().flatten()).any(|variable| variable.name == name)
}

fn environment(cluster: &EtcdCluster, params: &PodParams<'_>) -> Vec<EnvVar> {
    // NAT between Kubernetes clusters defeats the check of a peer's address against its SANs, so peers are
    // authenticated by the CA alone. etcd has this flag since 3.6; earlier versions ignore the variable.
    let has_nat = cluster.spec.spanning().is_some() || params.has_external_peer;
    let skip_san = has_nat.then(|| variable(SKIP_SAN_VERIFICATION, "true".to_owned()));
    let stop = (!has_own_data_loss_setting(cluster)).then(|| variable(ON_DATA_LOSS, "stop".to_owned()));
    skip_san.into_iter().chain(stop).chain(cluster.spec.etcd.extra_env.iter().cloned()).collect()
}

pub fn variable(key: &str, value: String) -> EnvVar {
    EnvVar { name: key.to_owned(), value: Some(value), value_from: None }
}

/// Returns a downward API variable that reads the annotation [`label::STATE`] at each container start.
pub fn cluster_state_env(key: &str) -> EnvVar {
    let field_path = format!("metadata.annotations['{}']", label::STATE);
    let field = ObjectFieldSelector { api_version: None, field_path };
    let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
    EnvVar { name: key.to_owned(), value: None, value_from: Some(source) }
}

fn spec(cluster: &EtcdCluster, member: &EtcdMember, params: &PodParams<'_>) -> PodSpec {
    let template = &cluster.spec.pod_template;
    let optional = |pairs: &BTreeMap<String, String>| (!pairs.is_empty()).then(|| pairs.clone());
    PodSpec {
        containers: std::iter::once(container(cluster, member, params)).chain(template.containers.clone()).collect(),
        init_containers: (!template.init_containers.is_empty()).then(|| template.init_containers.clone()),
        volumes: Some(volumes(cluster, &member.name_any(), params)),
        hostname: Some(member.name_any()),
        subdomain: Some(name::peers(&cluster.name_any())),
        affinity: template.affinity.clone().or_else(|| affinity(cluster)),
        topology_spread_constraints: (!template.topology_spread_constraints.is_empty())
            .then(|| template.topology_spread_constraints.clone()),
        node_selector: optional(&template.node_selector),
        tolerations: (!template.tolerations.is_empty()).then(|| template.tolerations.clone()),
        priority_class_name: template.priority_class_name.clone(),
        security_context: Some(template.security_context.clone().unwrap_or_else(restricted)),
        termination_grace_period_seconds: Some(template.termination_grace_period_seconds),
        image_pull_secrets: (!cluster.spec.image_pull_secrets.is_empty())
            .then(|| cluster.spec.image_pull_secrets.clone()),
        service_account_name: template.service_account_name.clone(),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        restart_policy: Some("Always".to_owned()),
        ..PodSpec::default()
    }
}

fn container(cluster: &EtcdCluster, member: &EtcdMember, params: &PodParams<'_>) -> Container {
    let port = |name: &str, number| ContainerPort {
        name: Some(name.to_owned()),
        container_port: number,
        ..ContainerPort::default()
    };
    Container {
        name: CONTAINER.to_owned(),
        image: Some(params.image.to_owned()),
        image_pull_policy: cluster.spec.image.pull_policy.map(|policy| format!("{policy:?}")),
        command: Some(vec!["/usr/local/bin/etcd".to_owned()]),
        args: Some(flags::for_member(cluster, member, &data_dir(), params)),
        env: Some(environment(cluster, params)).filter(|variables| !variables.is_empty()),
        ports: Some(vec![
            port("client", name::CLIENT_PORT),
            port("peer", name::PEER_PORT),
            port("metrics", name::METRICS_PORT),
        ]),
        resources: Some(cluster.spec.resources.clone()),
        volume_mounts: Some(mounts(cluster, params)),
        // Allow 30 minutes, because replaying a long WAL is slow.
        startup_probe: Some(probe("/livez", name::METRICS_PORT, 1, 1800)),
        liveness_probe: Some(probe("/livez", name::METRICS_PORT, 10, 6)),
        readiness_probe: Some(probe("/readyz", name::METRICS_PORT, 2, 2)),
        lifecycle: pre_stop_hook(cluster.spec.pod_template.termination_grace_period_seconds),
        security_context: Some(unprivileged()),
        // Quorate writes its own termination message. For other images, fall back to the last log lines.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    }
}

/// Returns a preStop sleep of at most a third of the grace period. The server needs the rest to shut down.
fn pre_stop_hook(grace_period_seconds: i64) -> Option<Lifecycle> {
    let seconds = PRE_STOP_SECONDS.min(grace_period_seconds / 3);
    let sleep = LifecycleHandler { sleep: Some(SleepAction { seconds }), ..LifecycleHandler::default() };
    (seconds > 0).then(|| Lifecycle { pre_stop: Some(sleep), ..Lifecycle::default() })
}

pub fn probe(path: &str, port: i32, period_seconds: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::Int(port),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period_seconds),
        timeout_seconds: Some(5),
        failure_threshold: Some(failures),
        ..Probe::default()
    }
}

fn secrets(cluster: &EtcdCluster, params: &PodParams<'_>) -> Vec<(&'static str, String)> {
    let name = cluster.name_any();
    let mut secrets = Vec::new();
    if cluster.spec.tls.client.mode != Mode::Disabled {
        secrets.push((flags::SERVER_TLS_VOLUME, name::server_secret(&name)));
    }
    if params.has_peer_certificates {
        secrets.push((flags::PEER_TLS_VOLUME, name::peer_secret(&name)));
    }
    secrets
}

fn volumes(cluster: &EtcdCluster, member: &str, params: &PodParams<'_>) -> Vec<Volume> {
    let mut data = Volume { name: "data".to_owned(), ..Volume::default() };
    match cluster.spec.storage.medium {
        Medium::Disk => {
            let claim_name = name::pvc(member);
            data.persistent_volume_claim =
                Some(PersistentVolumeClaimVolumeSource { claim_name, ..PersistentVolumeClaimVolumeSource::default() });
        }
        Medium::Memory => {
            data.empty_dir = Some(EmptyDirVolumeSource {
                medium: Some("Memory".to_owned()),
                size_limit: Some(cluster.spec.storage.size.clone()),
            });
        }
    }
    let secrets = secrets(cluster, params).into_iter().map(|(volume, secret)| Volume {
        name: volume.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret),
            default_mode: Some(0o440),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    });
    std::iter::once(data).chain(secrets).chain(cluster.spec.pod_template.volumes.clone()).collect()
}

fn mounts(cluster: &EtcdCluster, params: &PodParams<'_>) -> Vec<VolumeMount> {
    let mount =
        |name: &str, path: String| VolumeMount { name: name.to_owned(), mount_path: path, ..VolumeMount::default() };
    let secrets = secrets(cluster, params)
        .into_iter()
        .map(|(volume, _)| VolumeMount { read_only: Some(true), ..mount(volume, flags::mount_dir(volume)) });
    std::iter::once(mount("data", DATA_MOUNT.to_owned()))
        .chain(secrets)
        .chain(cluster.spec.pod_template.volume_mounts.clone())
        .collect()
}

/// Returns a security context without any privileges.
pub fn unprivileged() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
        read_only_root_filesystem: Some(true),
        ..SecurityContext::default()
    }
}

/// Returns a security context that meets the Pod Security level `restricted`.
pub fn restricted() -> PodSecurityContext {
    PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: Some(USER),
        run_as_group: Some(USER),
        fs_group: Some(USER),
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".to_owned(), localhost_profile: None }),
        ..PodSecurityContext::default()
    }
}

/// Returns anti-affinity rules that keep members on different nodes and zones, so that they don't fail together.
fn affinity(cluster: &EtcdCluster) -> Option<Affinity> {
    let labels = BTreeMap::from([(label::CLUSTER.to_owned(), cluster.name_any())]);
    let term = |key: &str| PodAffinityTerm {
        label_selector: Some(LabelSelector { match_labels: Some(labels.clone()), ..LabelSelector::default() }),
        topology_key: key.to_owned(),
        ..PodAffinityTerm::default()
    };
    let preferred = |key: &str, weight| WeightedPodAffinityTerm { weight, pod_affinity_term: term(key) };
    let (node, zone) = (HOST_LABEL, ZONE_LABEL);
    let anti = match cluster.spec.pod_template.anti_affinity {
        AntiAffinity::Disabled => return None,
        AntiAffinity::Preferred => PodAntiAffinity {
            preferred_during_scheduling_ignored_during_execution: Some(vec![preferred(node, 100), preferred(zone, 50)]),
            ..PodAntiAffinity::default()
        },
        AntiAffinity::Required => PodAntiAffinity {
            required_during_scheduling_ignored_during_execution: Some(vec![term(node)]),
            preferred_during_scheduling_ignored_during_execution: Some(vec![preferred(zone, 50)]),
        },
    };
    Some(Affinity { pod_anti_affinity: Some(anti), ..Affinity::default() })
}

/// Returns the image from the spec. Unset parts come from the default image.
pub fn image(cluster: &EtcdCluster, default: &str) -> String {
    let image = &cluster.spec.image;
    let version = cluster.spec.version.as_ref().map(|version| format!("v{}", version.trim_start_matches('v')));
    let (default_repository, default_tag) = split_image(default);
    let repository = image.repository.as_deref().unwrap_or(default_repository);
    match (&image.digest, image.tag.as_ref().or(version.as_ref())) {
        (Some(digest), _) => format!("{repository}@{digest}"),
        (None, Some(tag)) => format!("{repository}:{tag}"),
        // The default image's digest applies only to the default repository.
        (None, None) if image.repository.is_none() && default.contains('@') => default.to_owned(),
        (None, None) => format!("{repository}:{}", default_tag.unwrap_or("latest")),
    }
}

/// Splits the name of an image into its repository and its tag. Drops a digest. The registry may have a port.
pub fn split_image(image: &str) -> (&str, Option<&str>) {
    let named = image.split_once('@').map_or(image, |(named, _)| named);
    match named.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, Some(tag)),
        _ => (named, None),
    }
}
