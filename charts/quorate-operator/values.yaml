# Number of operator pods. They elect one that is active. If it fails, another takes over within seconds.
replicas: 2

# Registry of all images for which neither another value nor an EtcdCluster names one.
registry:
  # Registry with copies of the images under the same paths, such as registry.example/mirror. It replaces ghcr.io.
  mirror: ""
  # Names of Secrets for pulling the operator's image, and those of members and backups. Each namespace with clusters needs
  # these Secrets.
  pullSecrets: []

# Proxy between the pods of backups and their stores.
proxy:
  # Proxy for stores with an https:// URL, such as http://proxy.example:3128.
  https: ""
  # Proxy for stores with an http:// URL.
  http: ""
  # Hosts, domains and networks to which the pods connect without a proxy, separated by commas. Services of this Kubernetes
  # cluster never need one.
  exceptions: ""

image:
  repository: ghcr.io/quorate/quorate-operator
  # Defaults to v and the chart's appVersion.
  tag: ""
  # Digest of the image, such as sha256:…. If set, the tag is ignored.
  digest: ""
  pullPolicy: IfNotPresent
# Names of further Secrets for pulling only the operator's image.
imagePullSecrets: []

# Image, with its tag, for members whose EtcdCluster doesn't name one. Defaults to the image that is built into the
# operator.
memberImage: ""

log:
  # error, warn, info or debug. `debug` also has the details of each step.
  level: info
  # json, or text for people.
  format: json

updates:
  # Maximum number of clusters that are updated at the same time, if this release has another member image or creates
  # different pods. One cluster is updated alone first. 0 stops these updates, but not changes of an EtcdCluster.
  atOnce: 5

# Namespace that the operator watches. It then has no rights in other namespaces. If empty, it watches all namespaces.
watchNamespace: ""

# Whether the platform chooses the user ids of all pods and refuses others, as OpenShift does. `auto` recognises OpenShift.
platformAssignsIds: auto

crds:
  # Installs the custom resource definitions, and upgrades them with the chart.
  install: true
  # Keeps the definitions, and with them all clusters, when the chart is uninstalled.
  keep: true

serviceAccount:
  create: true
  # Defaults to a name made from the release's name, or to `default` if `create` is false.
  name: ""
  annotations: {}

# Creates the operator's roles and their bindings. If false, you must grant these rights yourself.
rbac:
  create: true

resources:
  requests:
    cpu: 10m
    memory: 32Mi
  limits:
    memory: 128Mi

nodeSelector: {}
tolerations: []
# Replaces the default, which prefers a different node for each pod.
affinity: {}
priorityClassName: ""
podLabels: {}
podAnnotations: {}

podDisruptionBudget:
  # Takes effect only with several replicas.
  enabled: true

metrics:
  # Port of /livez, /readyz and /metrics.
  port: 8080
  podMonitor:
    # Creates a PodMonitor, whose definition comes with the Prometheus operator.
    enabled: false
    labels: {}
    interval: ""
  rules:
    # Creates a PrometheusRule with alerts. Its definition comes with the Prometheus operator.
    enabled: false
    labels: {}
    # Maximum age in seconds of a schedule's last successful backup; above it, an alert fires. Set more than two backup
    # intervals.
    backupAgeSeconds: 93600
    # URL of the directory that contains docs/. Alerts link to the pages there.
    runbooks: https://github.com/quorate/quorate/blob/main
  dashboards:
    # Creates a ConfigMap for each dashboard in files/dashboards/. The sidecar of Grafana, which comes with
    # kube-prometheus-stack, finds them by this label.
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}

networkPolicy:
  # Allows incoming connections only for metrics and probes. Outgoing connections stay open, because the chart doesn't
  # know the API server's address.
  enabled: false
