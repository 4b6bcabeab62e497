//! `EtcdCluster`: the desired state of a cluster.

use k8s_openapi::api::core::v1::{LocalObjectReference, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use super::{
    AllowedNamespace, AutoBootstrap, Bootstrap, InheritedMetadata, Join, JoinPhase, JoinStatus, Lenient, Origin,
    PodTemplate,
};
use crate::crd::auth::{Auth, AuthStatus};
use crate::crd::bootstrap::{Migrate, Spanning, Volumes};
use crate::crd::cluster::Image;
use crate::crd::maintenance::{Maintenance, MaintenanceStatus, UpdateStatus};
use crate::crd::policy::{ManagedRules, Rules};
use crate::crd::repair::{Recovery, Repair};
use crate::crd::services::{Disruption, Monitoring, Services};
use crate::crd::settings::Settings;
use crate::crd::spec::takeover::Takeover;
use crate::crd::status::{
    CertificateStatus, Incident, MemberStatus, MigrationStatus, Phase, PlacementStatus, RecoveryStatus, RestoredStatus,
    Step,
};
use crate::crd::storage::Storage;
use crate::crd::tls::Tls;

/// Desired state of an etcd cluster. The operator bootstraps it with one member, then adds and removes members one at a
/// time.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "EtcdCluster",
    plural = "etcdclusters",
    shortname = "ec",
    category = "all",
    namespaced,
    status = "EtcdClusterStatus",
    derive = "PartialEq",
    cel,
    doc = "A cluster of etcd members.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.ready", description = "Ready voting members / desired replicas"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "DB", type_ = "string", json_path = ".status.databaseSize", description = "Largest database size among the members"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Cluster-Id", type_ = "string", json_path = ".status.clusterId", priority = 1),
    printcolumn(name = "Update", type_ = "string", json_path = ".status.update.phase", priority = 1, description = "State of the update to the operator's defaults"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1),
    validation = Rule::new("size(self.metadata.name) <= 40").message("a cluster's name may have 40 characters at most, because members' names begin with it"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message("a cluster's name is used in host names: use lower-case letters, digits and hyphens, and begin with a letter"),
    validation = Rule::new("quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || (has(self.status) && has(self.status.volumeSize) && quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize)) >= 0) || (self.spec.storage.medium == 'Disk' && has(self.status) && has(self.status.databaseSize) && quantity(self.spec.storage.size).asApproximateFloat() >= 4.0 * quantity(self.status.databaseSize.replace('<', '')).asApproximateFloat() && (!has(self.status.maintenance) || !has(self.status.maintenance.quotaBackendBytes) || quantity(self.spec.storage.size).asApproximateFloat() >= 2.0 * double(self.status.maintenance.quotaBackendBytes)))").message("storage.size may shrink below status.volumeSize only in a running cluster with PVCs, to at least four times status.databaseSize and twice status.maintenance.quotaBackendBytes").field_path(".spec.storage.size"),
    validation = Rule::new("(has(self.spec.bootstrap) == has(oldSelf.spec.bootstrap) && (!has(self.spec.bootstrap) || self.spec.bootstrap == oldSelf.spec.bootstrap)) || (has(self.spec.bootstrap) && has(self.spec.bootstrap.auto) && (!has(oldSelf.spec.bootstrap) || has(oldSelf.spec.bootstrap.auto))) || (has(oldSelf.status) && has(oldSelf.status.clusterId) && (!has(self.spec.bootstrap) || has(self.spec.bootstrap.auto)) && (!has(oldSelf.spec.bootstrap) || (!has(oldSelf.spec.bootstrap.spanning) && (!has(oldSelf.spec.bootstrap.migrate) || (has(oldSelf.status.migration) && oldSelf.status.migration.phase == 'Done')) && (!has(oldSelf.spec.bootstrap.join) || (has(oldSelf.status.join) && oldSelf.status.join.phase == 'Done')))))").message("bootstrap can't be changed, except that auto can be added or edited. Once the cluster has formed and any migration or join is done, it can be removed or become auto, unless it is spanning").field_path(".spec.bootstrap"),
    validation = Rule::new("!has(oldSelf.spec.takeover) || !oldSelf.spec.takeover.finalize || (oldSelf.spec.replicas == 1 && !(has(oldSelf.spec.bootstrap) && has(oldSelf.spec.bootstrap.spanning))) || (has(self.spec.takeover) && self.spec.takeover.finalize) || !has(oldSelf.status) || !has(oldSelf.status.conditions) || !oldSelf.status.conditions.exists(c, c.type == 'Takeover' && c.reason == 'Finalized')").message("takeover.finalize can't be unset: the takeover is finalized, and the members can't return to etcd").field_path(".spec.takeover"),
    validation = Rule::new("!has(oldSelf.spec.takeover) || has(self.spec.takeover) || !has(oldSelf.status) || !has(oldSelf.status.conditions) || !oldSelf.status.conditions.exists(c, c.type == 'Takeover' && c.reason != 'Etcd') || (oldSelf.status.conditions.exists(c, c.type == 'Takeover' && c.reason == 'Finalized') && !(has(self.spec.image.repository) && self.spec.image.repository == oldSelf.spec.takeover.from))").message("takeover can't be removed yet, or etcd could start on Quorate's data. To go back, change only spec.image, and wait for the stage Etcd").field_path(".spec.takeover")
)]
#[x_kube(
    validation = Rule::new("self.storage.medium == oldSelf.storage.medium").message("storage.medium can't be changed"),
    validation = Rule::new("!oldSelf.cutOver || self.cutOver || !has(self.bootstrap) || !(has(self.bootstrap.migrate) || has(self.bootstrap.join))").message("cutOver can't be unset: clients may have written"),
    validation = Rule::new("!self.cutOver || (has(self.bootstrap) && (has(self.bootstrap.migrate) || has(self.bootstrap.join)))").message("cutOver needs bootstrap.migrate or bootstrap.join: there is nothing to take over from"),
    validation = Rule::new("self.cutOver || !has(self.bootstrap) || !has(self.bootstrap.migrate) || !has(self.etcd.autoCompaction)").message("etcd.autoCompaction has to wait until cutOver is set: what was compacted here can't be compared with the source etcd"),
    validation = Rule::new("!has(self.bootstrap) || !has(self.bootstrap.migrate) || self.replicas > 0 || self.cutOver").message("replicas can't be 0 during a migration"),
    validation = Rule::new("!has(self.bootstrap) || !has(self.bootstrap.join) || self.replicas > 0 || self.cutOver").message("replicas can't be 0 during a join: to abort it, delete the EtcdCluster"),
    validation = Rule::new("!self.auth.enabled || has(self.auth.rootSecret) || (self.tls.client.mode != 'Disabled' && !self.tls.client.allowPlaintext)").message("auth.enabled needs tls.client with a mode other than Disabled and without allowPlaintext, or else auth.rootSecret: name a Secret with the password of root if passwords may be sent in plain text"),
    validation = Rule::new("!has(self.bootstrap) || !has(self.bootstrap.volumes) || self.storage.medium == 'Disk'").message("bootstrap.volumes needs storage.medium Disk"),
    validation = Rule::new("self.replicas > 0 || self.storage.medium == 'Disk'").message("replicas can't be 0 with storage.medium Memory: all data would be lost"),
    validation = Rule::new("!has(self.version) || !has(self.image.tag) || !self.image.tag.matches('^v?[0-9]+[.][0-9]+[.][0-9]+') || self.image.tag.matches('^v?' + self.version.replace('v', '').replace('.', '[.]') + '([^0-9]|$)')").message("image.tag names another release than version; give one of them"),
    validation = Rule::new("!has(self.etcd.quotaBackendBytes) || double(self.etcd.quotaBackendBytes) < quantity(self.storage.size).asApproximateFloat()").message("etcd.quotaBackendBytes must be less than storage.size, which also holds the WAL")
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EtcdClusterSpec {
    /// Number of voting members. 0 hibernates the cluster: all pods stop and the PVCs are kept. Use an odd number; an
    /// even one adds no fault tolerance.
    #[serde(default = "replicas")]
    #[schemars(range(min = 0, max = 9))]
    pub replicas: i32,

    /// etcd version whose API the members serve, such as `3.7.3`. Defaults to that of the operator's default image.
    /// Upgrade one minor version at a time. Downgrades below the cluster's current minor version are rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^v?3\.[0-9]{1,3}\.[0-9]{1,3}$"), length(max = 16))]
    pub version: Option<String>,

    /// Container image of the members.
    #[serde(default)]
    pub image: Image,

    /// Secrets with the credentials for pulling the image. Defaults to `registry.pullSecrets` of the operator's chart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub image_pull_secrets: Vec<LocalObjectReference>,

    /// Storage of each member.
    #[serde(default)]
    pub storage: Storage,

    /// CPU and memory requests and limits of each member's container. Set the memory limit equal to the request.
    #[serde(default)]
    pub resources: ResourceRequirements,

    /// Applies a change of `resources` without a restart, where Kubernetes allows it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resize_in_place: bool,

    /// Settings of the etcd server in each member.
    #[serde(default)]
    pub etcd: Settings,

    /// TLS and mTLS for client and peer connections.
    #[serde(default)]
    pub tls: Tls,

    /// Authentication, and etcd's RBAC users and roles.
    #[serde(default)]
    pub auth: Auth,

    /// Starts the cluster from existing data, or spans it across several Kubernetes clusters. Without it, the cluster
    /// starts from the retained PVCs of a deleted EtcdCluster of the same name, or empty if there are none. Once the
    /// cluster has formed, it can be removed or replaced by `auto`, except for `spanning`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Bootstrap>,

    /// Completes `bootstrap.migrate` or `bootstrap.join`, and can't be unset. In a migration, set it after all clients
    /// have stopped writing to the source etcd; this cluster takes over once it has caught up. In a join, set it after
    /// all clients use the new members; the old ones are then removed.
    #[serde(default)]
    pub cut_over: bool,

    /// Customizes the members' pods.
    #[serde(default)]
    pub pod_template: PodTemplate,

    /// Services that expose the cluster.
    #[serde(default)]
    pub services: Services,

    /// PodDisruptionBudget (PDB) that limits evictions, such as during a node drain.
    #[serde(default)]
    pub disruption: Disruption,

    /// Prometheus scraping of the members.
    #[serde(default)]
    pub monitoring: Monitoring,

    /// Automatic replacement of failed members.
    #[serde(default)]
    pub repair: Repair,

    /// Automatic maintenance and maintenance windows.
    #[serde(default)]
    pub maintenance: Maintenance,

    /// Disaster recovery after permanent quorum loss: approves starting a new cluster from one surviving member. Each
    /// approval applies once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,

    /// Pauses reconciliation: the operator neither changes nor repairs the cluster. Deletion still works.
    #[serde(default)]
    pub paused: bool,

    /// Prefix quotas, user limits and leader priorities. Changes apply without a restart. Rules that were set with
    /// etcdctl stay, unless they are for a prefix, user or zone listed here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Rules>")]
    pub policy: Option<Lenient<Rules>>,

    /// Lets `image` change from etcd's to Quorate's, and back until the takeover is finalized. If it is set, the
    /// `quorate.io/takeover-*` annotations are ignored. Changes restart no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takeover: Option<Takeover>,

    /// Labels and annotations for the cluster's PVCs and Secrets. Changes restart no member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_metadata: Option<InheritedMetadata>,

    /// Other namespaces whose EtcdUsers may use this cluster, each with its prefixes. Removing one revokes its access.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 500), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub allowed_namespaces: Vec<AllowedNamespace>,
}

fn replicas() -> i32 {
    3
}

impl EtcdCluster {
    /// Returns the cluster ID recorded at bootstrap.
    pub fn formed_id(&self) -> Option<u64> {
        u64::from_str_radix(self.status.as_ref()?.cluster_id.as_ref()?, 16).ok()
    }

    /// Returns whether `bootstrap.join` is in progress, so that the cluster may have old members.
    pub fn is_joining(&self) -> bool {
        let status = self.status.as_ref().and_then(|status| status.join.as_ref());
        self.spec.join().is_some() && status.is_none_or(|status| status.phase != JoinPhase::Done)
    }

    /// Returns whether the cluster may have members that this EtcdCluster doesn't manage.
    pub fn has_remote_members(&self) -> bool {
        self.spec.spanning().is_some() || self.is_joining()
    }

    /// Returns the declared rules, and those that the operator has applied. Returns `None` if there are neither, or if
    /// one of them can't be decoded: taking that as empty would remove rules.
    pub fn policy(&self) -> Option<(Rules, ManagedRules)> {
        let (declared, managed) =
            (self.spec.policy.clone(), self.status.as_ref().and_then(|status| status.policy.clone()));
        if declared.is_none() && managed.is_none() {
            return None;
        }
        Some((declared.unwrap_or_default().ok()?, managed.unwrap_or_default().ok()?))
    }

    /// Returns `spec.takeover` or, without it, the settings in the annotations. The two are never combined, so a
    /// forgotten annotation can't finalize a takeover that the spec leaves open.
    pub fn takeover(&self) -> Option<Takeover> {
        self.spec.takeover.clone().or_else(|| Takeover::from_annotations(self.metadata.annotations.as_ref()?))
    }
}

impl EtcdClusterSpec {
    /// Returns the settings of a cluster that has members in other Kubernetes clusters too.
    pub fn spanning(&self) -> Option<&Spanning> {
        self.bootstrap.as_ref()?.spanning.as_ref()
    }

    /// Returns the source of the backup that the cluster starts from.
    pub fn origin(&self) -> Option<&Origin> {
        self.bootstrap.as_ref()?.restore.as_ref()
    }

    /// Returns the retained PVCs of an earlier EtcdCluster that this cluster starts from.
    pub fn kept_volumes(&self) -> Option<&Volumes> {
        self.bootstrap.as_ref()?.volumes.as_ref()
    }

    /// Returns the store that the cluster starts from if it has no retained PVCs.
    pub fn auto_bootstrap(&self) -> Option<&AutoBootstrap> {
        self.bootstrap.as_ref()?.auto.as_ref()
    }

    /// Returns the running cluster that the members join.
    pub fn join(&self) -> Option<&Join> {
        self.bootstrap.as_ref()?.join.as_ref()
    }

    /// Returns the source etcd of a migration.
    pub fn migrate(&self) -> Option<&Migrate> {
        self.bootstrap.as_ref()?.migrate.as_ref()
    }
}

/// Observed state of the cluster. Automation should read `conditions`; `phase` is a summary for humans.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EtcdClusterStatus {
    /// The `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Phase of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,

    /// Human-readable progress, or what is wrong and how to fix it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// Ready and desired voting members, such as `2/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<String>,

    /// Number of members with a pod.
    #[serde(default)]
    pub replicas: i32,

    /// Number of ready voting members.
    #[serde(default)]
    pub ready_replicas: i32,

    /// Value of `spec.replicas` before hibernation. Set only while `spec.replicas` is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas_before_hibernation: Option<i32>,

    /// Number of voting members, according to the cluster's own member list.
    #[serde(default)]
    pub voters: i32,

    /// Label selector for the members' pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,

    /// Cluster ID in hexadecimal. It is set at bootstrap, and only an EtcdRestore changes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,

    /// Name of the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,

    /// Lowest etcd version among the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,

    /// Image for new members: the one in the spec, or the previous one if the version change was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,

    /// Size of the largest member's database, rounded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub database_size: Option<String>,

    /// Size of the smallest member volume. A lower `spec.storage.size` replaces the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub volume_size: Option<String>,

    /// Client URL inside the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_endpoint: Option<String>,

    /// Secret with a client certificate, its key and the CA bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,

    /// Members of the cluster, including those that are joining or leaving.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub members: Vec<MemberStatus>,

    /// Automatic changes made because the database or a volume was full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<MaintenanceStatus>,

    /// The pending or last rolling update to the operator's defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdateStatus>,

    /// The last disaster recovery after quorum loss.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryStatus>,

    /// The last member that had corrupt or incomplete data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_corruption: Option<Incident>,

    /// The last member that was replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_replacement: Option<Incident>,

    /// The last member that was killed for lack of memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_oom_kill: Option<Incident>,

    /// How the members are spread over nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<PlacementStatus>,

    /// Origin of the cluster's data, if it was restored or migrated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoredStatus>,

    /// What the data of `bootstrap` may lack, such as recorded changes that `select` has left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_warning: Option<String>,

    /// Progress of the migration from another etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<MigrationStatus>,

    /// Progress of `bootstrap.join`. It stays when `bootstrap` is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<JoinStatus>,

    /// Expiry and trusted CAs of each TLS Secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["secret"]))]
    pub certificates: Vec<CertificateStatus>,

    /// Users and roles that the operator has created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<AuthStatus>,

    /// The reconcile step in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<Step>,

    /// Conditions of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,

    /// Rules that the operator manages. It removes them when they are removed from `spec.policy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<ManagedRules>")]
    pub policy: Option<Lenient<ManagedRules>>,
}

impl EtcdClusterStatus {
    /// Returns the desired member count at the time of this status. Falls back to the number of voters if the desired
    /// count was 0.
    pub fn wanted(&self) -> Option<usize> {
        let reported = self.ready.as_ref().and_then(|ready| ready.split_once('/')?.1.parse().ok());
        let voters = usize::try_from(self.voters).ok();
        reported.into_iter().chain(voters).find(|wanted| *wanted > 0)
    }
}
