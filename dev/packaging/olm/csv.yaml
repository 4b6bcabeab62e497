# What catalogues of operators show. `make release` adds the version, the examples, and what the chart and the resource definitions say.
apiVersion: operators.coreos.com/v1alpha1
kind: ClusterServiceVersion
metadata:
  annotations:
    capabilities: Full Lifecycle
    categories: Database
    description: Runs etcd clusters with certificates, users, backups, repairs and upgrades.
    repository: https://github.com/quorate/quorate
    support: Quorate maintainers
    features.operators.openshift.io/cnf: "false"
    features.operators.openshift.io/cni: "false"
    features.operators.openshift.io/csi: "false"
    # The images have tags, and mirrors for machines without internet need digests.
    features.operators.openshift.io/disconnected: "false"
    features.operators.openshift.io/fips-compliant: "false"
    features.operators.openshift.io/proxy-aware: "true"
    features.operators.openshift.io/tls-profiles: "false"
    features.operators.openshift.io/token-auth-aws: "false"
    features.operators.openshift.io/token-auth-azure: "false"
    features.operators.openshift.io/token-auth-gcp: "false"
    operatorframework.io/suggested-namespace: quorate-system
    operators.operatorframework.io/internal-objects: '["etcdmembers.quorate.io"]'
  labels:
    operatorframework.io/os.linux: supported
    operatorframework.io/arch.amd64: supported
    operatorframework.io/arch.arm64: supported
spec:
  displayName: Quorate
  description: |
    Quorate is a key-value server that takes the place of etcd 3.7, with the same API and tools. The operator makes its clusters from
    `EtcdCluster` resources. It also runs etcd's own images.

    - Members are added, removed, upgraded and replaced one at a time, while the cluster serves.
    - Certificates come from the operator, from your Secrets or from cert-manager, and are renewed without a restart.
    - Backups go to S3, Google Cloud Storage, Azure or a volume. Any recorded second can be restored.
    - Disks and the database's quota grow by themselves, up to a limit.
    - A running etcd moves in within seconds, with its revisions and leases.
  keywords: [etcd, key-value store, database, consensus, backup]
  links:
  - name: Documentation
    url: https://github.com/quorate/quorate/blob/main/docs/operator/README.md
  - name: Source
    url: https://github.com/quorate/quorate
  maintainers:
  - name: Quorate maintainers
    email: quorate@users.noreply.github.com
  maturity: alpha
  provider:
    name: Quorate
    url: https://github.com/quorate/quorate
  installModes:
  - {type: OwnNamespace, supported: false}
  - {type: SingleNamespace, supported: false}
  - {type: MultiNamespace, supported: false}
  - {type: AllNamespaces, supported: true}
  customresourcedefinitions:
    # The objects that users see beside each resource.
    owned:
    - kind: EtcdCluster
      resources:
      - {kind: EtcdMember, name: "", version: v1alpha1}
      - {kind: Pod, name: "", version: v1}
      - {kind: PersistentVolumeClaim, name: "", version: v1}
      - {kind: Service, name: "", version: v1}
      - {kind: Secret, name: "", version: v1}
      - {kind: PodDisruptionBudget, name: "", version: v1}
    - kind: EtcdMember
      resources:
      - {kind: Pod, name: "", version: v1}
      - {kind: PersistentVolumeClaim, name: "", version: v1}
    - kind: EtcdBackup
      resources:
      - {kind: Job, name: "", version: v1}
    - kind: EtcdBackupSchedule
      resources:
      - {kind: EtcdBackup, name: "", version: v1alpha1}
      - {kind: Deployment, name: "", version: v1}
    - kind: EtcdRestore
      resources:
      - {kind: Job, name: "", version: v1}
      - {kind: PersistentVolumeClaim, name: "", version: v1}
