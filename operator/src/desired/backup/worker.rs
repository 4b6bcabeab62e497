//! Pods that run `quorate-backup`: its command line, and the Secrets and volumes that it needs.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, EnvVar, EnvVarSource, EphemeralVolumeSource, KeyToPath, PersistentVolumeClaimSpec,
    PersistentVolumeClaimTemplate, PersistentVolumeClaimVolumeSource, PodSecurityContext, PodSpec, PodTemplateSpec,
    SecretKeySelector, SecretVolumeSource, Volume, VolumeMount, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;

use crate::crd::auth::PASSWORD;
use crate::crd::label;
use crate::crd::store::{Encryption, S3, Store, Worker};
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::pod::{restricted, unprivileged, variable};
use crate::desired::quantity;

pub const CONTAINER: &str = "quorate-backup";
/// The kubelet reads the container's termination message from this file.
pub const TERMINATION_LOG: &str = "/dev/termination-log";
pub const SPOOL_DIR: &str = "/var/lib/quorate/spool";
const STORE_DIR: &str = "/var/lib/quorate/store";
const STORE_CA_DIR: &str = "/etc/quorate/store-ca";
const CREDENTIALS_DIR: &str = "/etc/quorate/store-credentials";
const PASSWORD_DIR: &str = "/etc/quorate/root";
const IDENTITY_DIR: &str = "/etc/quorate/identity";

/// Volumes whose files `quorate-backup` reads only once. It rereads certificates and passwords for the members.
const STARTUP_VOLUMES: [&str; 3] = ["store-ca", "store-credentials", "identity"];

/// Returns the names of the Secrets whose changes the pod doesn't see until it restarts.
pub fn startup_secrets(pod: &PodTemplateSpec) -> BTreeSet<&str> {
    let Some(spec) = &pod.spec else { return BTreeSet::new() };
    let variables = spec.containers.iter().flat_map(|container| container.env.iter().flatten());
    let variables = variables.filter_map(|one| Some(one.value_from.as_ref()?.secret_key_ref.as_ref()?.name.as_str()));
    let volumes = spec.volumes.iter().flatten().filter(|volume| STARTUP_VOLUMES.contains(&volume.name.as_str()));
    variables.chain(volumes.filter_map(|volume| volume.secret.as_ref()?.secret_name.as_deref())).collect()
}

/// A command line, and the environment and volumes that it needs.
#[derive(Clone, Debug, Default)]
pub struct BackupCommand {
    pub arguments: Vec<String>,
    pub environment: Vec<EnvVar>,
    pub volumes: Vec<Volume>,
    pub mounts: Vec<VolumeMount>,
}

impl BackupCommand {
    pub fn new(command: &str) -> Self {
        Self { arguments: vec![command.to_owned()], ..Self::default() }
    }

    pub fn flag(&mut self, flag: &str, value: impl std::fmt::Display) {
        self.arguments.push(format!("--{flag}={value}"));
    }

    /// Adds a flag without a value.
    pub fn switch(&mut self, flag: &str) {
        self.arguments.push(format!("--{flag}"));
    }

    /// Adds the flags of a command that writes backups or changes of `cluster`.
    pub fn destination(&mut self, store: &Store, encryption: Option<&Encryption>, cluster: &EtcdCluster) {
        self.store(store, &cluster.namespace().unwrap_or_default(), &cluster.name_any());
        if store.volume.is_some() {
            // Kubernetes guarantees that the volume is mounted.
            self.switch("create-store");
            if has_other_user(cluster.spec.pod_template.security_context.as_ref()) {
                self.switch("group-readable");
            }
        }
        for recipient in encryption.into_iter().flat_map(|encryption| &encryption.recipients) {
            self.flag("recipient", recipient);
        }
        if encryption.is_some_and(|encryption| encryption.allow_plaintext == Some(true)) {
            self.switch("allow-plaintext");
        }
        self.identity(encryption);
    }

    /// Adds the URL of the store and its credentials.
    pub fn store(&mut self, store: &Store, namespace: &str, cluster: &str) {
        self.flag("store", url(store, namespace, cluster));
        if let Some(s3) = &store.s3 {
            // Without this option, the client takes the region from the pod's environment.
            if let Some(region) = &s3.region {
                self.option("aws_region", region);
            }
            if let Some(endpoint) = endpoint(s3) {
                self.option("aws_endpoint", &endpoint);
                if endpoint.starts_with("http://") {
                    self.option("aws_allow_http", "true");
                }
            }
            if s3.virtual_hosted_style {
                self.option("aws_virtual_hosted_style_request", "true");
            }
            if let Some(encryption) = &s3.server_side_encryption {
                let algorithm = serde_json::to_value(encryption.algorithm).unwrap_or_default();
                self.option("aws_server_side_encryption", algorithm.as_str().unwrap_or_default());
                if let Some(key) = &encryption.key_id {
                    self.option("aws_sse_kms_key_id", key);
                }
            }
            if let Some(secret) = &s3.credentials_secret {
                self.secret_variable("AWS_ACCESS_KEY_ID", secret, "accessKeyId", false);
                self.secret_variable("AWS_SECRET_ACCESS_KEY", secret, "secretAccessKey", false);
                self.secret_variable("AWS_SESSION_TOKEN", secret, "sessionToken", true);
            }
            if let Some(secret) = &s3.ca_secret {
                self.secret("store-ca", secret, STORE_CA_DIR);
                self.flag("store-ca-file", format!("{STORE_CA_DIR}/ca.crt"));
            }
        }
        if let Some(secret) = store.gcs.as_ref().and_then(|gcs| gcs.credentials_secret.as_ref()) {
            self.secret("store-credentials", secret, CREDENTIALS_DIR);
            self.variable("GOOGLE_SERVICE_ACCOUNT", format!("{CREDENTIALS_DIR}/credentials.json"));
        }
        if let Some(azure) = &store.azure {
            self.option("azure_storage_account_name", &azure.account);
            if let Some(endpoint) = &azure.endpoint {
                self.option("azure_storage_endpoint", endpoint);
            }
            if let Some(secret) = &azure.credentials_secret {
                self.secret_variable("AZURE_STORAGE_ACCOUNT_KEY", secret, "accountKey", true);
                self.secret_variable("AZURE_STORAGE_CLIENT_ID", secret, "clientId", true);
                self.secret_variable("AZURE_STORAGE_CLIENT_SECRET", secret, "clientSecret", true);
                self.secret_variable("AZURE_STORAGE_TENANT_ID", secret, "tenantId", true);
            }
        }
        if let Some(volume) = &store.volume {
            let pvc = PersistentVolumeClaimVolumeSource {
                claim_name: volume.claim_name.clone(),
                ..PersistentVolumeClaimVolumeSource::default()
            };
            let source = Volume { persistent_volume_claim: Some(pvc), ..Volume::default() };
            self.volume("store", source, STORE_DIR, false);
        }
    }

    /// Adds the private key that decrypts backups.
    pub fn identity(&mut self, encryption: Option<&Encryption>) {
        if let Some(secret) = encryption.and_then(|encryption| encryption.identity_secret.as_ref()) {
            self.secret("identity", secret, IDENTITY_DIR);
            self.flag("identity-file", format!("{IDENTITY_DIR}/identity"));
        }
    }

    /// Adds a temporary volume for `bytes` of data, such as a snapshot.
    pub fn spool(&mut self, worker: &Worker, bytes: f64) {
        let size = worker.spool_size.clone();
        let source = match &worker.spool_class {
            None => Volume {
                empty_dir: Some(EmptyDirVolumeSource { size_limit: size, ..EmptyDirVolumeSource::default() }),
                ..Volume::default()
            },
            Some(class) => {
                let size = size.unwrap_or_else(|| default_spool_size(bytes));
                let requests = BTreeMap::from([("storage".to_owned(), size)]);
                let pvc = PersistentVolumeClaimSpec {
                    access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
                    storage_class_name: Some(class.clone()),
                    resources: Some(VolumeResourceRequirements { requests: Some(requests), limits: None }),
                    ..PersistentVolumeClaimSpec::default()
                };
                let template = PersistentVolumeClaimTemplate { metadata: None, spec: pvc };
                Volume {
                    ephemeral: Some(EphemeralVolumeSource { volume_claim_template: Some(template) }),
                    ..Volume::default()
                }
            }
        };
        self.volume("spool", source, SPOOL_DIR, false);
    }

    /// Returns the `worker` with a request for the node's disk, if a large snapshot is spooled there. Otherwise the pod
    /// could get a node without the space.
    pub fn reserve_spool(worker: &Worker, bytes: f64) -> Worker {
        const RESOURCE: &str = "ephemeral-storage";
        const MIN_BYTES: f64 = (1_u64 << 30) as f64;
        let mut worker = worker.clone();
        let has_limit = worker.resources.limits.as_ref().is_some_and(|limits| limits.contains_key(RESOURCE));
        if bytes >= MIN_BYTES && worker.spool_class.is_none() && !has_limit {
            let requests = worker.resources.requests.get_or_insert_default();
            requests.entry(RESOURCE.to_owned()).or_insert(quantity::from_bytes(bytes));
        }
        worker
    }

    /// Mounts the files of a Secret.
    pub fn secret(&mut self, volume: &str, secret: &str, path: &str) {
        let source = SecretVolumeSource {
            secret_name: Some(secret.to_owned()),
            default_mode: Some(0o440),
            ..SecretVolumeSource::default()
        };
        self.volume(volume, Volume { secret: Some(source), ..Volume::default() }, path, true);
    }

    /// Passes the root password as a file, which the kubelet updates after a rotation. The Secret is optional, because
    /// no password is needed while authentication is off.
    pub fn password_file(&mut self, flag: &str, secret: &str) {
        let source = SecretVolumeSource {
            secret_name: Some(secret.to_owned()),
            items: Some(vec![KeyToPath { key: PASSWORD.to_owned(), path: PASSWORD.to_owned(), mode: None }]),
            default_mode: Some(0o440),
            optional: Some(true),
        };
        self.volume("root-password", Volume { secret: Some(source), ..Volume::default() }, PASSWORD_DIR, true);
        self.flag(flag, format!("{PASSWORD_DIR}/{PASSWORD}"));
    }

    /// Lets the pod start without the Secrets.
    pub fn make_secrets_optional(&mut self) {
        let sources = self.environment.iter_mut().filter_map(|variable| variable.value_from.as_mut());
        for key in sources.filter_map(|source| source.secret_key_ref.as_mut()) {
            key.optional = Some(true);
        }
        for secret in self.volumes.iter_mut().filter_map(|volume| volume.secret.as_mut()) {
            secret.optional = Some(true);
        }
    }

    fn volume(&mut self, name: &str, source: Volume, path: &str, is_read_only: bool) {
        self.volumes.push(Volume { name: name.to_owned(), ..source });
        self.mounts.push(VolumeMount {
            name: name.to_owned(),
            mount_path: path.to_owned(),
            read_only: is_read_only.then_some(true),
            ..VolumeMount::default()
        });
    }

    fn option(&mut self, key: &str, value: &str) {
        self.flag("store-option", format!("{key}={value}"));
    }

    pub fn variable(&mut self, name: &str, value: String) {
        self.environment.push(variable(name, value));
    }

    fn secret_variable(&mut self, name: &str, secret: &str, key: &str, is_optional: bool) {
        let source =
            SecretKeySelector { name: secret.to_owned(), key: key.to_owned(), optional: is_optional.then_some(true) };
        self.environment.push(EnvVar {
            name: name.to_owned(),
            value: None,
            value_from: Some(EnvVarSource { secret_key_ref: Some(source), ..EnvVarSource::default() }),
        });
    }

    /// Returns the container that runs the command.
    pub fn container(&self, image: &str, worker: &Worker) -> Container {
        // Server-side apply rejects duplicate variable names. The user's value wins.
        let is_not_overridden = |own: &&EnvVar| worker.extra_env.iter().all(|given| given.name != own.name);
        let own = self.environment.iter().filter(is_not_overridden);
        let environment: Vec<EnvVar> = own.chain(&worker.extra_env).cloned().collect();
        Container {
            name: CONTAINER.to_owned(),
            image: Some(image.to_owned()),
            command: Some(vec!["/usr/local/bin/quorate-backup".to_owned()]),
            args: Some(self.arguments.clone()),
            env: Some(environment).filter(|variables| !variables.is_empty()),
            volume_mounts: (!self.mounts.is_empty()).then(|| self.mounts.clone()),
            resources: Some(worker.resources.clone()),
            security_context: Some(unprivileged()),
            termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
            ..Container::default()
        }
    }

    /// Returns a pod with only this container.
    pub fn pod(&self, container: Container, worker: &Worker, labels: BTreeMap<String, String>) -> PodTemplateSpec {
        let mut all = worker.labels.clone();
        all.extend(labels);
        let optional = |pairs: &BTreeMap<String, String>| (!pairs.is_empty()).then(|| pairs.clone());
        PodTemplateSpec {
            metadata: Some(ObjectMeta {
                labels: Some(all),
                annotations: optional(&worker.annotations),
                ..ObjectMeta::default()
            }),
            spec: Some(PodSpec {
                containers: vec![container],
                volumes: (!self.volumes.is_empty()).then(|| self.volumes.clone()),
                node_selector: optional(&worker.node_selector),
                tolerations: (!worker.tolerations.is_empty()).then(|| worker.tolerations.clone()),
                priority_class_name: worker.priority_class_name.clone(),
                service_account_name: worker.service_account_name.clone(),
                image_pull_secrets: (!worker.image_pull_secrets.is_empty()).then(|| worker.image_pull_secrets.clone()),
                // Backup pods don't need a Kubernetes API token. Cloud workload identity still works, because its token
                // is mounted separately.
                automount_service_account_token: Some(false),
                enable_service_links: Some(false),
                security_context: Some(restricted()),
                ..PodSpec::default()
            }),
        }
    }
}

/// Returns whether members with this security context run as another user than the backup pods. A restore runs as
/// the members' user, and then reads a volume store through the backup pods' group. `fsGroup` alone would do that only
/// on some kinds of volumes.
pub(super) fn has_other_user(members: Option<&PodSecurityContext>) -> bool {
    members.is_some_and(|context| context.run_as_user.is_some() && context.run_as_user != restricted().run_as_user)
}

/// Returns a power of two, so that the recorder rarely restarts for a new size. The margin is for the file system, for
/// growth, and for the files with which a backup computes its hash.
fn default_spool_size(bytes: f64) -> Quantity {
    const MIN_BYTES: u64 = 8 << 30;
    const MARGIN_FACTOR: f64 = 1.25;
    let needed = ((MARGIN_FACTOR * bytes) as u64).max(MIN_BYTES);
    quantity::from_bytes(needed.checked_next_power_of_two().unwrap_or(needed) as f64)
}

/// Returns the custom S3 endpoint. The S3 client uses it verbatim, so with virtual-hosted style it must contain the
/// bucket name.
fn endpoint(s3: &S3) -> Option<String> {
    let endpoint = s3.endpoint.as_ref()?;
    let is_edge = |next: Option<char>| next.is_none_or(|next| matches!(next, '.' | '/' | ':'));
    let has_bucket = endpoint.match_indices(&s3.bucket).any(|(start, name)| {
        let (before, after) = (&endpoint[..start], &endpoint[start + name.len()..]);
        is_edge(before.chars().next_back()) && is_edge(after.chars().next())
    });
    match endpoint.split_once("://") {
        Some((scheme, host)) if s3.virtual_hosted_style && !has_bucket => {
            Some(format!("{scheme}://{}.{host}", s3.bucket))
        }
        _ => Some(endpoint.clone()),
    }
}

/// Returns the value of `--store`.
pub fn url(store: &Store, namespace: &str, cluster: &str) -> String {
    let prefix = store.prefix.trim_matches('/').replace("$(NAMESPACE)", namespace).replace("$(CLUSTER)", cluster);
    let base = match (&store.s3, &store.gcs, &store.azure) {
        (Some(s3), _, _) => format!("s3://{}", s3.bucket),
        (None, Some(gcs), _) => format!("gs://{}", gcs.bucket),
        (None, None, Some(azure)) => format!("az://{}", azure.container),
        (None, None, None) => format!("file://{STORE_DIR}"),
    };
    if prefix.is_empty() { base } else { format!("{base}/{prefix}") }
}

/// Returns a backup's human-readable location.
pub fn location(store: &Store, namespace: &str, cluster: &str, id: &str) -> String {
    let url = url(store, namespace, cluster);
    let url = match &store.volume {
        Some(volume) => url.replace(&format!("file://{STORE_DIR}"), &format!("claim {}:", volume.claim_name)),
        None => url,
    };
    format!("{url}/backups/{id}")
}

/// Returns the labels of objects that run `quorate-backup`.
pub fn labels(key: &str, name: &str) -> BTreeMap<String, String> {
    let name_label = ("app.kubernetes.io/name", "quorate-backup");
    let pairs = [
        label::MANAGED_BY,
        name_label,
        (key, &crate::desired::name::shortened(name, crate::desired::name::MAX_LABEL_LEN)),
    ];
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spool_pvc_grows_with_snapshot_unless_its_size_is_given() {
        for (gib, given, expected) in
            [(0, None, "8Gi"), (10, None, "16Gi"), (100, None, "128Gi"), (10, Some("9Gi"), "9Gi")]
        {
            let worker = serde_json::from_value(serde_json::json!({"spoolClass": "c", "spoolSize": given})).unwrap();
            let mut command = BackupCommand::default();
            command.spool(&worker, f64::from(gib) * f64::from(1 << 30));
            let pvc = &serde_json::json!(command.volumes[0])["ephemeral"]["volumeClaimTemplate"];
            assert_eq!(pvc["spec"]["resources"]["requests"]["storage"], expected);
        }
    }
}
