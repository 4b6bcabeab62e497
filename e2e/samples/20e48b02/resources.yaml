apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata:
  name: production
spec:
  storage: {size: 1Gi, maxSize: 8Gi}
  resizeInPlace: true
  inheritedMetadata: {labels: {team: storage}, annotations: {example.com/note: sample}}
  auth: {enabled: true}
  podTemplate: {antiAffinity: Preferred, serviceAccountName: members}
  repair: {auto: Disabled}
  bootstrap:
    auto:
      store: {prefix: $(NAMESPACE)/$(CLUSTER), s3: {bucket: backups, credentialsSecret: s3}}
      encryption: {identitySecret: keys}
      clusterId: cdf818194e3a8c32
  maintenance:
    auto: All
    timeZone: Europe/Berlin
    windows: [{schedule: 0 3 * * 6, minutes: 120}]
    updates: Approved
    approvedUpdate: 0a1b2c
  policy:
    quotas: [{prefix: app/, maxKeys: 1000, maxBytes: 100Mi, maxHistoryBytes: 500Mi}]
    userLimits: [{user: app, readsPerSecond: 100, writesPerSecond: 10, maxExpensiveRanges: 2}]
    leaderPriorities: [{zone: east, priority: 2}]
status:
  phase: Running
  clusterId: cdf818194e3a8c32
  maintenance: {compactedRevision: 100, quotaBackendBytes: 1073741824, volumesGrown: "2027-01-08T10:00:00Z"}
  policy: {quotas: [app/], userLimits: [app], leaderPriorities: {production-abcde: 2}}
  update:
    id: 0a1b2c
    defaultImage: registry.example.com/quorate/quorate:v0.2.0
    phase: Done
    pods: 3d4e5f
    started: "2027-01-08T09:00:00Z"
---
apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata:
  name: adopting
spec:
  bootstrap: {join: {endpoints: ["http://etcd-0.etcd:2379"]}}
  tls: {client: {mode: Disabled}, peer: {mode: Disabled}}
  maintenance: {auto: Defragment}
status:
  join: {phase: Joined, oldMembers: [etcd-0]}
---
apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata:
  name: taking-over
spec:
  takeover: {from: registry.example.com/etcd, revertImage: "registry.example.com/quorate/quorate:v0.2.0"}
---
apiVersion: quorate.io/v1alpha1
kind: EtcdRestore
metadata:
  name: latest
spec:
  clusterName: production
  origin: {backupName: nightly-1, select: {latest: true}}
---
apiVersion: quorate.io/v1alpha1
kind: EtcdRestore
metadata:
  name: undo
spec:
  clusterName: production
  confirmUndo: cdf818194e3a8c32
  undo:
    prefix: app/
    origin: {backupName: nightly-1, select: {revision: 100}}
    until: {revision: 110}
    newer: Overwrite
    expiredLeases: Detach
    liveLeases: Overwrite
    allowOtherCluster: true
status:
  phase: Completed
  undo: {backup: 20270108T000000Z-sample, revision: 100, clusterRevision: 120, recreated: 3, reverted: 2, deleted: 1, unchanged: 9, newer: 0, added: 0, expired: 0, leased: 0}
---
apiVersion: quorate.io/v1alpha1
kind: EtcdUser
metadata:
  name: app
spec:
  clusterName: production
  clusterNamespace: samples
  authentication: Password
  secretName: app-etcd
  prefixes:
    - {prefix: app/, quota: {maxKeys: 1000, maxBytes: 100Mi, maxHistoryBytes: 500Mi}}
    - {prefix: shared/, access: Read}
  limits: {readsPerSecond: 100, writesPerSecond: 10, maxExpensiveRanges: 2}
status:
  userName: samples.app
  observedGeneration: 1
