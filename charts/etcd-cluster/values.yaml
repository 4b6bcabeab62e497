# Name of the EtcdCluster. Defaults to the release's name.
name: ""

# EtcdCluster spec; see docs/operator/reference.md. Unknown fields are rejected.
spec:
  replicas: 3
  storage:
    size: 8Gi

# Spec of an EtcdBackupSchedule for this cluster, without clusterName. If unset, the chart creates none. With it,
# spec.bootstrap defaults to `auto` with the same store, so that a new install restores the backups.
# backupSchedule:
#   schedule: "0 3 * * *"
#   store: {s3: {bucket: etcd-backups, credentialsSecret: s3}}

# Restricts ingress to the members. If disabled, any pod in the Kubernetes cluster can connect.
networkPolicy:
  enabled: false
  # Labels of client pods in this namespace. Use `null` to select no pods: Helm merges maps, so `{}` keeps the default.
  clientLabels:
    quorate.io/client: "true"
  # Additional NetworkPolicy peers: podSelector, namespaceSelector or ipBlock.
  clients: []
  # The same for members that this EtcdCluster doesn't manage. They also reach the peer port.
  peers: []
  # Namespace of the operator, which must reach the members to check their health.
  operatorNamespace: quorate-system
