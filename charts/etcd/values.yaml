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
  registry: ghcr.io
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

auth:
  rbac:
    # Creates the user root and enables authentication.
    create: true
    # If false, the chart refuses to run without authentication.
    allowNoneAuthentication: true
    # Defaults to the password in the release's Secret, or to a random one. `helm template` and Argo CD can't read the
    # Secret, so they need this or existingSecret. Otherwise each render changes root's password.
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
      # Without it, the chart generates an RSA key if auth.rbac.create is true.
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
autoCompactionMode: ""
autoCompactionRetention: ""
# Number of worker threads.
maxProcs: ""
# Other flags of the server, as ETCD_* variables: in a list, a ConfigMap or a Secret.
extraEnvVars: []
extraEnvVarsCM: ""
extraEnvVarsSecret: ""

persistence:
  enabled: true
  # "-" disables dynamic provisioning.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  size: 8Gi
  selector: {}
  annotations: {}
  labels: {}
persistentVolumeClaimRetentionPolicy:
  enabled: false
  whenScaled: Retain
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
  # Scrapes containerPorts.metrics instead of the client port.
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

# The account gets one permission: to read the scale of this StatefulSet.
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

# The presets are soft, hard or "". `affinity` overrides them.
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
