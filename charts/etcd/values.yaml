# The values have the names and meanings of Bitnami's etcd chart. docs/migrate/bitnami.md lists the differences.
# Labels, annotations, Secret names and Kubernetes fragments may contain templates.

global:
  imageRegistry: ""
  imagePullSecrets: []
  # Overrides persistence.storageClass.
  storageClass: ""
  # Applies if persistence.storageClass is empty.
  defaultStorageClass: ""
  compatibility:
    openshift:
      # auto, force or disabled: whether to leave the user and group IDs to OpenShift.
      adaptSecurityContext: auto

nameOverride: ""
fullnameOverride: ""
namespaceOverride: ""
clusterDomain: cluster.local
commonLabels: {}
commonAnnotations: {}
# Additional objects of the release.
extraDeploy: []

image:
  # Required: the registry to which you pushed the images. See docs/operator/install.md#images.
  registry: ""
  repository: quorate/quorate
  # Defaults to the release that this chart belongs to.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
  # Same as logLevel: debug.
  debug: false

# Three members survive the loss of one. 0 stops all members, and removes none.
replicaCount: 1

# After quorum loss, one pod forces a new cluster from its data. docs/operate/etcd-chart.md has the steps.
recovery:
  # The number at the end of the pod's name.
  ordinal: ""
  # Any new name, such as the date. The pod acts on each name only once.
  id: ""

# Scheduled backups, and the restore of one. docs/operate/etcd-chart.md has the steps. Nothing restores by itself:
# pods without data wait.
disasterRecovery:
  enabled: false
  # quorate-backup is in the operator's image. Defaults to `image`, with -operator after the repository, and with the
  # tag of the release that this chart belongs to.
  image:
    registry: ""
    repository: ""
    tag: ""
    digest: ""
    pullPolicy: ""
  cronjob:
    schedule: "*/30 * * * *"
    timeZone: ""
    # Number of backups to keep.
    snapshotHistoryLimit: 1
    # Also keeps all backups that are younger than this, such as 7d.
    keepFor: ""
    # Number of successful Jobs to keep.
    historyLimit: 1
    # Timeout of a backup, including its retries.
    activeDeadlineSeconds: 3600
    # Where the PVC is mounted.
    snapshotsDir: /snapshots
    # Defaults to the members' account. Use another for workload identity at the store.
    serviceAccountName: ""
    # Their fields override those of the members.
    podSecurityContext: {}
    containerSecurityContext: {}
    resources: {}
    affinity: {}
    nodeSelector: {}
    tolerations: []
    priorityClassName: ""
    podLabels: {}
    podAnnotations: {}
    extraEnvVars: []
    extraVolumes: []
    extraVolumeMounts: []
  # Holds the backups unless store.url is set. It outlives the release.
  pvc:
    existingClaim: ""
    subPath: ""
    # Must hold the kept backups and one more.
    size: 2Gi
    # A PVC that exists keeps its class and access modes. "-" disables dynamic provisioning.
    storageClassName: ""
    accessModes: [ReadWriteOnce]
  store:
    # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX.
    url: ""
    # Values of --store-option, such as aws_region or aws_endpoint.
    options: {}
    # Its keys become variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    existingSecret: ""
    # Secret with ca.crt, the CA of the store's certificate.
    caSecret: ""
  encryption:
    # age public keys. Without them, backups aren't encrypted.
    recipients: []
    # Takes backups without recipients although the store has encrypted ones. Otherwise they fail.
    allowPlaintext: false
    # Secret with `identity`, an age private key. Only a restore needs it.
    identitySecret: ""
  # Applies with auth.client.secureTransport.
  tls:
    # A client certificate, under the file names of auth.client. Defaults to auth.client.existingSecret.
    existingSecret: ""
    # The CA of the members' certificate, in that Secret. Defaults to auth.client.caFilename, or to ca.crt.
    caFilename: ""
  restore:
    # The backup to restore into a new PVC for pod 0, or `latest`. Needs replicaCount: 0.
    id: ""

auth:
  rbac:
    # Creates the user root and enables authentication.
    create: true
    # If false, the chart refuses to run without authentication.
    allowNoneAuthentication: true
    # In quotes. Without it, a Job generates a password once, and puts it into the Secret FULLNAME.
    rootPassword: ""
    existingSecret: ""
    # Defaults to etcd-root-password.
    existingSecretPasswordKey: ""
  token:
    enabled: true
    # jwt or simple.
    type: jwt
    privateKey:
      filename: jwt-token.pem
      # Without it, that Job also generates an RSA key if auth.rbac.create is true.
      existingSecret: ""
    signMethod: RS256
    ttl: 10m
  client:
    # TLS, with a self-signed certificate (useAutoTLS) or the one in existingSecret.
    secureTransport: false
    useAutoTLS: false
    existingSecret: ""
    # mTLS. caFilename then defaults to ca.crt.
    enableAuthentication: false
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ""
  peer:
    secureTransport: false
    useAutoTLS: false
    existingSecret: ""
    enableAuthentication: false
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ""

logLevel: info
# By default, members keep as much history as the quota and the volume hold. A retention also limits it by age or
# revisions. A retention of 0 keeps all history, until the quota stops writes.
autoCompactionMode: ""
autoCompactionRetention: ""
# Number of worker threads.
maxProcs: ""
# Other flags of the server, as ETCD_* variables: in a list, a ConfigMap or a Secret. The list overrides the chart's.
extraEnvVars: []
extraEnvVarsCM: ""
extraEnvVarsSecret: ""
# Whether a variable that extraEnvVars overrides gets one entry instead of two, as server-side apply requires. `auto`
# means true since Helm 4, unless the live StatefulSet has duplicates.
uniqueEnvVars: auto

persistence:
  enabled: true
  # "-" disables dynamic provisioning.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  # A restore needs up to 3.3 times the database size.
  size: 8Gi
  selector: {}
  annotations: {}
  labels: {}
persistentVolumeClaimRetentionPolicy:
  enabled: false
  # Delete makes `helm uninstall` delete the data. A scale-down always keeps the PVCs.
  whenDeleted: Retain
# Runs chown as root in an init container, for PVs that ignore fsGroup.
volumePermissions:
  enabled: false
  image:
    registry: docker.io
    repository: library/busybox
    tag: "1.37"
    digest: ""
    pullPolicy: IfNotPresent
    pullSecrets: []
  resources: {}

containerPorts:
  client: 2379
  peer: 2380
  # Serves the probes and metrics without TLS.
  metrics: 9090
service:
  enabled: true
  type: ClusterIP
  ports:
    client: 2379
    peer: 2380
    metrics: 9090
  nodePorts:
    client: ""
    peer: ""
    metrics: ""
  extraPorts: []
  clusterIP: ""
  externalIPs: []
  externalTrafficPolicy: Cluster
  loadBalancerIP: ""
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  sessionAffinity: None
  sessionAffinityConfig: {}
  annotations: {}
  headless:
    annotations: {}
networkPolicy:
  enabled: true
  # If false, clients need the label FULLNAME-client: "true", or must match the two selectors below.
  allowExternal: true
  ingressNSMatchLabels: {}
  ingressNSPodMatchLabels: {}
  extraIngress: []

metrics:
  enabled: false
  # Scrapes containerPorts.metrics instead of the client port. Implied if networkPolicy.allowExternal is false.
  useSeparateEndpoint: false
  podAnnotations:
    prometheus.io/scrape: "true"
    prometheus.io/port: '{{ get .Values.containerPorts (include "etcd.scrapePort" .) }}'
  podMonitor:
    enabled: false
    namespace: monitoring
    additionalLabels: {}
    interval: 30s
    scrapeTimeout: 30s
    scheme: http
    tlsConfig: {}
    relabelings: []
  prometheusRule:
    enabled: false
    namespace: ""
    additionalLabels: {}
    rules: []

# The account may read the StatefulSet's scale, its PVCs and pod 0, and annotate the ConfigMap FULLNAME-bootstrap.
serviceAccount:
  create: true
  name: ""
  automountServiceAccountToken: false
  annotations: {}
  labels: {}
# For sidecars. The etcd container has a token in any case.
automountServiceAccountToken: false

podSecurityContext:
  enabled: true
  fsGroup: 1001
# If disabled, only runAsUser applies, because existing PVs belong to that user.
containerSecurityContext:
  enabled: true
  runAsUser: 1001
  runAsGroup: 1001
  runAsNonRoot: true
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
  seccompProfile:
    type: RuntimeDefault

resources: {}
startupProbe:
  enabled: false
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 60
livenessProbe:
  enabled: true
  initialDelaySeconds: 60
  periodSeconds: 30
  timeoutSeconds: 5
  failureThreshold: 5
readinessProbe:
  enabled: true
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: 5
customStartupProbe: {}
customLivenessProbe: {}
customReadinessProbe: {}
lifecycleHooks: {}

updateStrategy:
  type: RollingUpdate
# In a scale-down, the surplus members must leave the cluster within this time.
terminationGracePeriodSeconds: 120
pdb:
  create: true
  minAvailable: 51%
  # Overrides minAvailable.
  maxUnavailable: ""

# The presets are soft, hard or "". `affinity` overrides them. With soft anti-affinity, members share a node only if no
# other one can take them. With hard, they wait for another node.
podAffinityPreset: ""
podAntiAffinityPreset: soft
nodeAffinityPreset:
  type: ""
  key: ""
  values: []
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
runtimeClassName: ""
schedulerName: ""
hostAliases: []
shareProcessNamespace: false
podLabels: {}
podAnnotations: {}
initContainers: []
sidecars: []
extraVolumes: []
extraVolumeMounts: []
extraVolumeClaimTemplates: []
