# Operator replicas, with leader election. Failover takes about 15 seconds.
replicas: 2

registry:
  # The registry to which you pushed the images, such as registry.example/team: see docs/operator/install.md#images.
  # Required, unless both image.repository and memberImage are set.
  mirror: ""
  # Image pull Secrets for operator, member and backup pods. They must also exist in every namespace with clusters.
  pullSecrets: []

# HTTP proxy for connections from backup pods to object stores.
proxy:
  # Proxy for stores with an https:// URL, such as http://proxy.example:3128.
  https: ""
  # Proxy for stores with an http:// URL.
  http: ""
  # NO_PROXY: comma-separated hosts, domains and CIDRs. In-cluster Services always bypass the proxy.
  exceptions: ""

image:
  # Defaults to quorate/quorate-operator in registry.mirror.
  repository: ""
  # Defaults to the chart's appVersion, prefixed with v.
  tag: ""
  # Digest of the image, such as sha256:…. If set, the tag is ignored.
  digest: ""
  pullPolicy: IfNotPresent
# Additional image pull Secrets, for the operator pods only.
imagePullSecrets: []

# Default member image, including its tag. Defaults to this release of quorate/quorate in registry.mirror.
memberImage: ""

log:
  # error, warn, info or debug. `debug` logs the details of each step.
  level: info
  # json or text.
  format: json

updates:
  # Maximum number of concurrent rolling updates when a release changes the member image or pod spec. One canary cluster
  # goes first. 0 suspends these updates; changes to an EtcdCluster still roll out.
  atOnce: 5

# Watches only this namespace, with namespaced RBAC. If empty, the operator is cluster-wide.
watchNamespace: ""

# Omits UIDs and GIDs from all pods, for platforms that assign them. `auto` detects OpenShift.
platformAssignsIds: auto

crds:
  # Installs and upgrades the CRDs with the chart.
  install: true
  # Keeps Helm, Argo CD and Flux from deleting the CRDs. Deleting them deletes all clusters.
  keep: true

serviceAccount:
  create: true
  # Derived from the release name by default, or `default` if `create` is false.
  name: ""
  annotations: {}

rbac:
  # Creates the operator's roles and bindings. If false, you must create them yourself.
  create: true
  # Adds the operator's resources to Kubernetes' roles view, edit and admin, with two ClusterRoles. `auto` does so if
  # `create` is true and watchNamespace is empty.
  aggregate: auto

# Creates a ValidatingAdmissionPolicy that refuses the foreground deletion of an EtcdCluster during a join. `auto` does
# so if rbac.create is true and watchNamespace is empty.
admissionPolicy: auto

resources:
  requests:
    cpu: 10m
    memory: 32Mi
  limits:
    memory: 128Mi

nodeSelector: {}
tolerations: []
# Overrides the default soft pod anti-affinity across nodes.
affinity: {}
priorityClassName: ""
podLabels: {}
podAnnotations: {}

podDisruptionBudget:
  # The PDB is created only with more than one replica.
  enabled: true

metrics:
  # Port of /livez, /readyz and /metrics.
  port: 8080
  podMonitor:
    # Creates a PodMonitor for the operator, which creates one for each cluster. `auto` does so if the Prometheus
    # Operator's CRDs exist.
    enabled: auto
    # Labels of all these PodMonitors. If empty, the chart looks up those that your Prometheus selects.
    labels: {}
    interval: ""
  rules:
    # Creates a PrometheusRule with alerts. `auto` does so along with the PodMonitors.
    enabled: auto
    # If empty, the chart looks up the labels that your Prometheus selects.
    labels: {}
    # QuorateBackupTooOld fires when a schedule's last successful backup is older than this. Set it above twice the
    # backup interval to tolerate one failed backup.
    backupAgeSeconds: 93600
    # QuorateCertificateExpiring fires this long before a certificate expires. Set it below the time that is left when
    # your certificates are renewed.
    certificateExpirySeconds: 1209600
    # The URL of your copy of the manual or the repository, up to /docs/. With it, each alert gets a runbook_url.
    runbooks: ""
  dashboards:
    # Creates a ConfigMap for each file in files/dashboards/. The Grafana sidecar of kube-prometheus-stack discovers
    # them by the label below. `auto` does so along with the PodMonitors.
    enabled: auto
    labels:
      grafana_dashboard: "1"
    annotations: {}

networkPolicy:
  # Restricts ingress to metrics and probes. Egress stays open, because the chart doesn't know the API server's address.
  enabled: false
