//! Labels and annotations by which the operator finds and compares objects.

/// Label on every object that the operator creates.
pub const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "quorate-operator");
pub const NAME: (&str, &str) = ("app.kubernetes.io/name", "etcd");
/// Label with the name of the cluster.
pub const CLUSTER: &str = "quorate.io/cluster";
/// Label with the name of the member.
pub const MEMBER: &str = "quorate.io/member";
/// Label on the pods of voters. The Service for clients selects it.
pub const VOTER: &str = "quorate.io/voter";
/// Annotation on pods whose members read certificate authorities only at their start: hash of these authorities. A new value restarts the
/// members.
pub const TRUST: &str = "quorate.io/trust";
/// Annotation on pods: hash of the certificates in their Secrets. When an annotation changes, the kubelet updates the pod's files within
/// seconds; otherwise that takes up to a minute and a half.
pub const CERTIFICATES: &str = "quorate.io/certificates";
/// Annotation on the pod of a first member: `new` until the member has served, then `existing`. Its containers read it when they start.
pub const STATE: &str = "quorate.io/initial-cluster-state";
/// Label with the name of an EtcdBackup, on the Jobs and pods that work on this backup.
pub const BACKUP: &str = "quorate.io/backup";
/// Label with the name of an EtcdBackupSchedule, on the objects that the schedule creates.
pub const SCHEDULE: &str = "quorate.io/schedule";
/// Label with the name of an EtcdRestore, on the Job that fetches the backup's data and on the claim that receives it.
pub const RESTORE: &str = "quorate.io/restore";
/// Label with the name of a cluster, on the objects that replicate another etcd into this cluster.
pub const MIGRATION: &str = "quorate.io/migration";
/// Annotation on member records: name of the PersistentVolume that the operator retains for the member, even if the claim is deleted.
pub const DISK: &str = "quorate.io/kept-volume";
/// Annotation on member records: time from which Kubernetes has been enlarging the member's volume.
pub const GROWS: &str = "quorate.io/volume-grows-since";
/// Annotation on member records: time at which the member was found stopped while its volume had to grow.
pub const STOPPED: &str = "quorate.io/stopped-for-its-volume";
/// Annotation on the claims of a cluster's members: uid of the EtcdCluster or EtcdRestore with which the data began. A claim that stays when its
/// member leaves doesn't have this label.
pub const DATA_OF: &str = "quorate.io/data-of";
/// Finalizer on claims: protects the claim of an irreplaceable member while its pod restarts.
pub const HELD: &str = "quorate.io/held-for-its-member";
/// Annotation on member records: uid of the EtcdRestore whose data replaces the member.
pub const SUCCESSOR: &str = "quorate.io/makes-room-for";
/// Annotation on pods: lets the cluster autoscaler remove their nodes. Without it, it keeps a node with a pod whose owner it doesn't know.
pub const EVICTABLE: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
/// Annotation with a hash of the object that the operator wanted. The operator applies or replaces an object when this hash changes.
pub const INTENT: &str = "quorate.io/intent";
/// Annotation on clusters, schedules, backups and restores: the state that must survive a backup of Kubernetes, as JSON.
pub const SAVED: &str = "quorate.io/saved-state";
/// Name of the operator as the manager of the fields that it sets.
pub const FIELD_MANAGER: &str = "quorate-operator";
