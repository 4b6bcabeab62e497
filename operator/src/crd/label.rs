//! Labels and annotations by which the operator finds and compares objects.

/// Label on every object that the operator creates.
pub const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "quorate-operator");
pub const NAME: (&str, &str) = ("app.kubernetes.io/name", "etcd");
/// Label with the name of the cluster.
pub const CLUSTER: &str = "quorate.io/cluster";
/// Label with the name of the member.
pub const MEMBER: &str = "quorate.io/member";
/// Label on voters' pods, selected by the client Service.
pub const VOTER: &str = "quorate.io/voter";
/// Annotation on pods whose members load CAs only at startup: hash of the CAs. A change triggers a rolling restart.
pub const TRUST: &str = "quorate.io/trust";
/// Annotation on pods: hash of the certificates in their Secrets. When an annotation changes, the kubelet updates the
/// pod's files within seconds; otherwise that takes up to a minute and a half.
pub const CERTIFICATES: &str = "quorate.io/certificates";
/// Annotation on the pod of the bootstrap member: `new` until the member has served, then `existing`. Its containers
/// read it when they start.
pub const STATE: &str = "quorate.io/initial-cluster-state";
/// Label with the name of an EtcdBackup, on the Jobs and pods that work on this backup.
pub const BACKUP: &str = "quorate.io/backup";
/// Label with the name of an EtcdBackupSchedule, on the objects that the schedule creates.
pub const SCHEDULE: &str = "quorate.io/schedule";
/// Label with the name of an EtcdRestore, on the Job that fetches the backup's data and on the PVC that receives it.
pub const RESTORE: &str = "quorate.io/restore";
/// Label with the name of an EtcdUser, on its Secret.
pub const USER: &str = "quorate.io/user";
/// Label with the name of a cluster, on the objects that replicate the source etcd into this cluster.
pub const MIGRATION: &str = "quorate.io/migration";
/// Annotation on EtcdMembers: name of the PV that the operator retains even if the PVC is deleted.
pub const DISK: &str = "quorate.io/kept-volume";
/// Annotation on EtcdMembers: when the PVC expansion started.
pub const GROWS: &str = "quorate.io/volume-grows-since";
/// Annotation on EtcdMembers: when the member was first seen stopped during a PVC expansion.
pub const STOPPED: &str = "quorate.io/stopped-for-its-volume";
/// Annotation on members' PVCs: UID of the EtcdCluster or EtcdRestore that the data originates from. The retained PVC
/// of a removed member doesn't have it.
pub const DATA_OF: &str = "quorate.io/data-of";
/// Annotation on members' PVCs: the name of their timeline in a backup store, as `CLUSTER_ID-NONCE[.BRANCH]`.
pub const LINEAGE: &str = "quorate.io/lineage";
/// Annotation on members' PVCs: a copy of `status.recovery`, so that a used consent stays used when the EtcdCluster is
/// created again.
pub const RECOVERY: &str = "quorate.io/last-recovery";
/// Annotation on retained PVCs: the revision at which their members first had a quorum, until the cluster has formed.
pub const FOUND_AT_REVISION: &str = "quorate.io/found-at-revision";
/// Annotation on EtcdBackupSchedules: starts a Job that lists the store in its log. The operator then removes it.
pub const LIST: &str = "quorate.io/list";
/// Label on Jobs that only read a store: name of their owner.
pub const READS_FOR: &str = "quorate.io/reads-store-for";
/// Annotation on members' PVCs: hash of the `bootstrap.restore` or `bootstrap.migrate` that their cluster started from.
pub const STARTED_FROM: &str = "quorate.io/started-from";
/// Annotation on the retained PVC of a member that was removed from its cluster.
pub const REMOVED: &str = "quorate.io/member-removed";
/// Annotation on a retained PVC: a later cluster of the same name has formed without it.
pub const SUPERSEDED: &str = "quorate.io/superseded";
/// Finalizer on PVCs: protects the PVC of an irreplaceable member while its pod restarts.
pub const HELD: &str = "quorate.io/held-for-its-member";
/// Annotation on EtcdMembers: UID of the EtcdRestore whose data replaces the member.
pub const SUCCESSOR: &str = "quorate.io/makes-room-for";
/// Annotation on pods: lets the cluster autoscaler evict them. By default, a pod with an unknown controller blocks
/// scale-down.
pub const EVICTABLE: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
/// Annotation with a hash of the desired object. The operator reapplies or replaces the object when it changes.
pub const INTENT: &str = "quorate.io/intent";
/// Annotation on clusters, schedules, backups and restores: JSON with the state that must survive a backup and restore
/// of the Kubernetes objects.
pub const SAVED: &str = "quorate.io/saved-state";
/// Annotation for `takeover.from`. Like the next two, it applies only to a cluster without `spec.takeover`.
pub const TAKEOVER_FROM: &str = "quorate.io/takeover-from";
/// Annotation for `takeover.finalize`: `true` or `false`.
pub const TAKEOVER_FINALIZE: &str = "quorate.io/takeover-finalize";
/// Annotation for `takeover.revertImage`.
pub const TAKEOVER_REVERT_IMAGE: &str = "quorate.io/takeover-revert-image";
/// Annotation on the pods of a recorder or mirror: hash of the versions of the Secrets that they read at startup.
pub const SECRET_VERSIONS: &str = "quorate.io/secret-versions";
/// Annotation on members' PVCs: the uid, StorageClass and size of the EtcdCluster that the PVC last matched.
pub const REQUESTED_STORAGE: &str = "quorate.io/requested-storage";
/// Annotation on PVCs and Secrets: the labels and annotations that they have from `spec.inheritedMetadata`.
pub const INHERITED: &str = "quorate.io/inherited";
/// Annotation on the pod of the first member: hash of the `bootstrap.auto` that it was built from.
pub const AUTO_BOOTSTRAP: &str = "quorate.io/auto-bootstrap";
/// Annotation on the pod of the first member: it has a PVC or a service account only to fetch a backup.
pub const RESTART_AFTER_FETCH: &str = "quorate.io/restart-after-fetch";
/// Annotation on members' pods: time of the last resize in place.
pub const RESIZED_AT: &str = "quorate.io/resized-at";
/// Annotation on members' pods: like [`INTENT`], but without the server's resources.
pub const RESIZABLE: &str = "quorate.io/intent-without-resources";
/// The operator's field manager for server-side apply.
pub const FIELD_MANAGER: &str = "quorate-operator";
