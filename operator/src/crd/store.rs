//! Stores for backups, and the pods that work with them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{EnvVar, LocalObjectReference, ResourceRequirements, Toleration};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A store for backups: an object store or a volume.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("[has(self.s3), has(self.gcs), has(self.azure), has(self.volume)].filter(given, given).size() == 1").message("store: give one of s3, gcs, azure and volume"),
    validation = Rule::new("!self.prefix.replace('$(NAMESPACE)', '').replace('$(CLUSTER)', '').matches('[$()]')").message("store.prefix: use $, ( and ) only in $(NAMESPACE) and $(CLUSTER)")
)]
#[serde(rename_all = "camelCase")]
pub struct Store {
    /// Amazon S3, or another service with the same protocol.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,

    /// Google Cloud Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gcs: Option<Gcs>,

    /// Azure Blob Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<Azure>,

    /// A volume. Several pods mount it, one after another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<ClaimedVolume>,

    /// Prefix of all names in the bucket, container or volume. `$(NAMESPACE)` and `$(CLUSTER)` stand for the cluster's namespace and name.
    #[serde(default = "prefix")]
    #[schemars(length(max = 512), regex(pattern = PREFIX))]
    pub prefix: String,
}

/// Pattern of a prefix. No part of the path begins or ends with a dot, so that `..` can't lead out of the prefix.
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

    /// URL of the service, if it isn't Amazon's. With `http://`, the connection isn't encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://"), length(max = 255))]
    pub endpoint: Option<String>,

    /// Secret with `accessKeyId`, `secretAccessKey` and optionally `sessionToken`. Defaults to the identity of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,

    /// Secret with `ca.crt`, the certificate authority of the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret: Option<String>,

    /// Whether the bucket's name is part of the host name in URLs. It is added to `endpoint`, unless `endpoint` contains it.
    #[serde(default)]
    pub virtual_hosted_style: bool,

    /// Encryption by the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_side_encryption: Option<ServerSideEncryption>,
}

/// Encryption by the service, with keys that it knows.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.keyId) == (self.algorithm != 'AES256')").message("serverSideEncryption.keyId is required for the algorithms of the key service, and not allowed for AES256"))]
#[serde(rename_all = "camelCase")]
pub struct ServerSideEncryption {
    /// Encryption algorithm. `AES256` uses the service's own key, the others a key of the key management service.
    pub algorithm: Algorithm,

    /// Id of the key in the key management service.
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

    /// Secret with `credentials.json`, the key of a service account. Defaults to the identity of the pod.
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

    /// URL of the account's blobs, if the account isn't in Azure's public cloud, such as `https://ACCOUNT.blob.core.usgovcloudapi.net`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://"), length(max = 255))]
    pub endpoint: Option<String>,

    /// Secret with `accountKey`, or with `clientId`, `clientSecret` and `tenantId`. Defaults to the identity of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
}

/// An existing volume.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClaimedVolume {
    /// Name of a PersistentVolumeClaim in this namespace.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
}

/// Encryption of the backups in the format of age, before they leave the pod.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("self.recipients.size() > 0 || has(self.identitySecret)").message("encryption: give recipients to encrypt, or identitySecret to decrypt"))]
#[serde(rename_all = "camelCase")]
pub struct Encryption {
    /// Public keys (`age1…`). The private key of any one of them can decrypt the backups. Without public keys, the backups aren't
    /// encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(regex(pattern = r"^age1[0-9a-z]+$"), length(max = 128)))]
    pub recipients: Vec<String>,

    /// Secret with `identity`, a private key (`AGE-SECRET-KEY-…`). It is needed to restore encrypted backups. With it, new backups are
    /// verified by decrypting them; without it, by their checksums.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub identity_secret: Option<String>,
}

/// Pods that take, record or restore backups.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Worker {
    /// Resources of the container. 64 MiB of memory are enough.
    #[serde(default)]
    pub resources: ResourceRequirements,

    /// Size limit of the temporary space for one snapshot, on the node's disk or on a volume of class `spoolClass`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        with = "Option<String>",
        length(min = 1, max = 32),
        regex(pattern = r"^[0-9]+(\.[0-9]+)?([KMGTP]i?|k)?$")
    )]
    pub spool_size: Option<Quantity>,

    /// Storage class of a temporary volume for each snapshot. If not given, the snapshot is stored on the node's disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub spool_class: Option<String>,

    /// Service account of the pod. It can give the pod an identity at the object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,

    /// More labels. The operator's own labels take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,

    /// More annotations.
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

    /// Secrets with the credentials for pulling the operator's image. Defaults to `registry.pullSecrets` of the operator's chart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub image_pull_secrets: Vec<LocalObjectReference>,

    /// More environment variables, such as `HTTPS_PROXY` and `NO_PROXY`. Variables that the tools of Amazon, Google and Azure read work too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub extra_env: Vec<EnvVar>,
}
