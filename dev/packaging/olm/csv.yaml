# Catalog metadata. `make release` adds the version, the examples, and the parts derived from the chart and CRDs.
apiVersion: operators.coreos.com/v1alpha1
kind: ClusterServiceVersion
metadata:
  annotations:
    capabilities: Full Lifecycle
    categories: Database
    description: Runs etcd clusters with certificates, users, backups, repairs and upgrades.
    support: Quorate maintainers
    features.operators.openshift.io/cnf: "false"
    features.operators.openshift.io/cni: "false"
    features.operators.openshift.io/csi: "false"
    # Images are referenced by tag, and air-gapped mirrors need digests.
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
    Quorate is a key-value store compatible with the API and tools of etcd 3.7. The operator runs a cluster for each
    `EtcdCluster` resource. It also supports upstream etcd images.

    - Online scaling, rolling updates and automatic member replacement.
    - mTLS with a built-in CA, your own Secrets or cert-manager, and certificate renewal without restarts.
    - Backups to S3, Google Cloud Storage, Azure or a PVC, with point-in-time recovery.
    - Automatic expansion of PVCs and the database quota, up to a limit.
    - Live migration from etcd with seconds of write downtime, preserving revisions and leases.
  keywords: [etcd, key-value store, database, consensus, backup]
  maintainers:
  - name: Quorate maintainers
    email: maintainers@quorate.invalid
  maturity: alpha
  provider:
    name: Quorate
  installModes:
  - {type: OwnNamespace, supported: false}
  - {type: SingleNamespace, supported: false}
  - {type: MultiNamespace, supported: false}
  - {type: AllNamespaces, supported: true}
  customresourcedefinitions:
    # Objects that the console lists for each custom resource.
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
    - kind: EtcdUser
      resources:
      - {kind: Secret, name: "", version: v1}
    - kind: EtcdRestore
      resources:
      - {kind: Job, name: "", version: v1}
      - {kind: PersistentVolumeClaim, name: "", version: v1}
