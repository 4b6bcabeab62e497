//! Stores for backups, and the pods that work with them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{EnvVar, LocalObjectReference, ResourceRequirements, Toleration};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where backups are stored: an object store or a PVC.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("[has(self.s3), has(self.gcs), has(self.azure), has(self.volume)].filter(given, given).size() == 1").message("store: give one of s3, gcs, azure and volume"),
    validation = Rule::new("!self.prefix.replace('$(NAMESPACE)', '').replace('$(CLUSTER)', '').matches('[$()]')").message("store.prefix: use $, ( and ) only in $(NAMESPACE) and $(CLUSTER)")
)]
#[serde(rename_all = "camelCase")]
pub struct Store {
    /// Amazon S3 or an S3-compatible service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,

    /// Google Cloud Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gcs: Option<Gcs>,

    /// Azure Blob Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<Azure>,

    /// A PVC, which several pods mount in turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<ClaimedVolume>,

    /// Key prefix in the bucket or container, or directory in the PVC. `$(NAMESPACE)` and `$(CLUSTER)` expand to the
    /// cluster's namespace and name.
    #[serde(default = "prefix")]
    #[schemars(length(max = 512), regex(pattern = PREFIX))]
    pub prefix: String,
}

/// Pattern of a prefix. No segment may start or end with a dot, which rules out path traversal by `..`.
const PREFIX: &str = r"^/?([A-Za-z0-9_$()-]+([.]+[A-Za-z0-9_$()-]+)*(/[A-Za-z0-9_$()-]+([.]+[A-Za-z0-9_$()-]+)*)*/?)?$";

fn prefix() -> String {
    "$(NAMESPACE)/$(CLUSTER)".to_owned()
}

/// A bucket in Amazon S3 or a compatible service.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct S3 {
    /// Name of the bucket.
    #[schemars(length(min = 1, max = 255))]
    pub bucket: String,

    /// Region of the bucket. Defaults to the variable `AWS_REGION` of the pod, or to `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub region: Option<String>,

    /// Endpoint URL of an S3-compatible service. With `http://`, the connection isn't encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://"), length(max = 255))]
    pub endpoint: Option<String>,

    /// Secret with `accessKeyId`, `secretAccessKey` and optionally `sessionToken`. Defaults to the pod's workload
    /// identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,

    /// Secret with `ca.crt`, the CA that verifies the endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret: Option<String>,

    /// Uses virtual-hosted-style instead of path-style URLs. The bucket name is prepended to the host of `endpoint`,
    /// unless `endpoint` contains it.
    #[serde(default)]
    pub virtual_hosted_style: bool,

    /// Server-side encryption (SSE).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_side_encryption: Option<ServerSideEncryption>,
}

/// Server-side encryption (SSE), with keys that the service manages.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.keyId) == (self.algorithm != 'AES256')").message("serverSideEncryption.keyId is required for the KMS algorithms, and not allowed for AES256"))]
#[serde(rename_all = "camelCase")]
pub struct ServerSideEncryption {
    /// `AES256` uses S3-managed keys (SSE-S3). The others use the KMS key `keyId`.
    pub algorithm: Algorithm,

    /// ID of the KMS key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub key_id: Option<String>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    #[serde(rename = "AES256")]
    Aes256,
    #[serde(rename = "aws:kms")]
    Kms,
    #[serde(rename = "aws:kms:dsse")]
    KmsDsse,
}

/// A bucket in Google Cloud Storage.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Gcs {
    /// Name of the bucket.
    #[schemars(length(min = 1, max = 255))]
    pub bucket: String,

    /// Secret with `credentials.json`, the key of a service account. Defaults to the pod's workload identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
}

/// A container in Azure Blob Storage.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Azure {
    /// Name of the storage account.
    #[schemars(length(min = 1, max = 255))]
    pub account: String,

    /// Name of the container.
    #[schemars(length(min = 1, max = 255))]
    pub container: String,

    /// URL of the account's blobs, if the account isn't in Azure's public cloud, such as
    /// `https://ACCOUNT.blob.core.usgovcloudapi.net`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://"), length(max = 255))]
    pub endpoint: Option<String>,

    /// Secret with `accountKey`, or with `clientId`, `clientSecret` and `tenantId`. Defaults to the pod's workload
    /// identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
}

/// An existing PVC.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClaimedVolume {
    /// Name of a PersistentVolumeClaim in this namespace.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
}

/// Client-side encryption with age, applied before a backup leaves the pod.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("(has(self.recipients) && self.recipients.size() > 0) || has(self.identitySecret) || has(self.allowPlaintext)").message("encryption: give recipients to encrypt, or identitySecret to decrypt"),
    validation = Rule::new("!has(self.allowPlaintext) || !self.allowPlaintext || !has(self.recipients) || self.recipients.size() == 0").message("encryption: give either recipients or allowPlaintext")
)]
#[serde(rename_all = "camelCase")]
pub struct Encryption {
    /// age public keys (`age1…`). Any matching private key decrypts the backups. If empty, backups aren't encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(regex(pattern = r"^age1[0-9a-z]+$"), length(max = 128)))]
    pub recipients: Vec<String>,

    /// Secret with `identity`, a private key (`AGE-SECRET-KEY-…`). It is needed to restore encrypted backups. With it,
    /// new backups are verified by decrypting them; without it, by their checksums.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub identity_secret: Option<String>,

    /// Writes unencrypted backups and changes to a store that has encrypted ones. Without it, such a store needs
    /// `recipients`. It has no effect on a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_plaintext: Option<bool>,
}

/// Pods that take, record or restore backups.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Worker {
    /// CPU and memory requests and limits of the container. 64 MiB of memory is enough.
    #[serde(default)]
    pub resources: ResourceRequirements,

    /// Size limit of the scratch volume that holds one snapshot: an emptyDir, or an ephemeral PVC if `spoolClass` is
    /// set. By default, an emptyDir has no limit, and a PVC has 8Gi, doubled until the snapshot fits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        with = "Option<String>",
        length(min = 1, max = 32),
        regex(pattern = r"^[0-9]+(\.[0-9]+)?([KMGTP]i?|k)?$")
    )]
    pub spool_size: Option<Quantity>,

    /// StorageClass of an ephemeral PVC for the snapshot. If unset, an emptyDir is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub spool_class: Option<String>,

    /// ServiceAccount of the pod, for example for workload identity at the object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,

    /// Additional labels. The operator's own labels take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,

    /// Additional annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,

    /// Labels that a node must have to run the pod.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,

    /// Node taints that the pod tolerates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,

    /// Priority class of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,

    /// Secrets with the credentials for pulling the operator's image. Defaults to `registry.pullSecrets` of the
    /// operator's chart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub image_pull_secrets: Vec<LocalObjectReference>,

    /// Additional environment variables, such as `HTTPS_PROXY` and `NO_PROXY`. The usual AWS, Google Cloud and Azure
    /// variables also work.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub extra_env: Vec<EnvVar>,
}
