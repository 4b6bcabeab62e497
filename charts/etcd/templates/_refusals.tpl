{{/*
Prints one line for each value that the chart can't honour. Keys that Bitnami's chart doesn't know pass, because parent
charts keep their own settings under `etcd`.
*/}}
{{- define "etcd.refusals" -}}
{{- $values := .Values -}}

{{- if regexMatch "(^|/)(bitnami[a-z]*|milvusdb|openebs|coreos|etcd-development)/etcd$" $values.image.repository }}
image.repository: {{ $values.image.repository }} isn't Quorate. Set image.registry to the registry with its images, image.repository=quorate/quorate and image.tag=v{{ .Chart.Version }}
{{- else if regexMatch "-debian-[0-9]+-r[0-9]+$" (toString $values.image.tag) }}
image.tag: {{ $values.image.tag }} is a tag of Bitnami. Set image.tag=v{{ .Chart.Version }}
{{- end }}
{{- if not (regexMatch "^[0-9]+$" (toString $values.replicaCount)) }}
replicaCount: must be a whole number
{{- else if and (eq (int $values.replicaCount) 2) (not $values.persistence.enabled) }}
replicaCount: without persistence, two members lose their quorum at the first restart. Use 1 or 3
{{- end }}
{{- with include "etcd.recovery" . | fromYaml }}
{{- if or (not (regexMatch "^[0-9]+$" (get . "ordinal"))) (and (int $values.replicaCount) (ge (atoi .ordinal) (int $values.replicaCount))) }}
recovery.ordinal: must be the number of the pod with the newest data, and below replicaCount. After the recovery, clear both with --set recovery.ordinal=,recovery.id=
{{- end }}
{{- if not (regexMatch "^[A-Za-z0-9_.-]{1,63}$" (get . "id")) }}
recovery.id: must be a new name for this recovery, with 1 to 63 letters, digits, dashes, underscores or dots
{{- end }}
{{- end }}

{{- range $name, $advice := dict
  "defrag" "run etcdctl defrag --cluster from a CronJob in extraDeploy"
  "diagnosticMode" "use kubectl debug"
  "disasterRecovery" "schedule quorate-backup"
  "startFromSnapshot" "run etcdutl snapshot restore on the PVC"
}}
{{- if (index $values $name).enabled }}
{{ $name }}.enabled: not supported; {{ $advice }}
{{- end }}
{{- end }}
{{- range list "command" "args" "configuration" "existingConfigmap" }}
{{- if get $values . }}
{{ . }}: not supported; set flags as ETCD_* variables in extraEnvVars
{{- end }}
{{- end }}
{{- range (print "list:\n" (include "etcd.render" (list . $values.extraEnvVars)) | fromYaml).list }}
{{- if regexMatch "^ETCD_(CFG_.*|CONFIG_FILE|DISASTER_RECOVERY|INITIAL_ADVERTISE_PEER_URLS|INITIAL_CLUSTER|LISTEN_METRICS_URLS|ROOT_PASSWORD.*|START_FROM_SNAPSHOT)$" .name }}
extraEnvVars: {{ .name }} needs Bitnami's scripts or conflicts with the chart's settings; remove it
{{- end }}
{{- end }}
{{- range list "customStartupProbe" "customLivenessProbe" "customReadinessProbe" "lifecycleHooks" }}
{{- if regexMatch "\\b(ba)?sh\\b" (toYaml (get $values .)) }}
{{ . }}: the image has no shell and no scripts; remove it
{{- end }}
{{- end }}
{{- if $values.removeMemberOnContainerTermination }}
removeMemberOnContainerTermination: must be false; only a scale-down removes members
{{- end }}
{{- if ne ($values.podManagementPolicy | default "Parallel") "Parallel" }}
podManagementPolicy: must be Parallel, because no pod becomes Ready without a quorum
{{- end }}
{{- range $prefix, $section := dict "" $values "volumePermissions." $values.volumePermissions }}
{{- if and (ne ($section.resourcesPreset | default "none") "none") (not $section.resources) }}
{{ $prefix }}resourcesPreset: not supported; set {{ $prefix }}resources
{{- end }}
{{- end }}
{{- range $name, $preset := set (pick $values "podAffinityPreset" "podAntiAffinityPreset") "nodeAffinityPreset.type" $values.nodeAffinityPreset.type }}
{{- if and $preset (not (has $preset (list "soft" "hard"))) }}
{{ $name }}: must be soft, hard or empty
{{- end }}
{{- end }}

{{- if eq (toString $values.networkPolicy.allowExternalEgress) "false" }}
networkPolicy.allowExternalEgress: must be true. To restrict egress, replace the policy with one that allows DNS, the peers and the Kubernetes API
{{- end }}
{{- range list "clientPortNameOverride" "peerPortNameOverride" "metricsPortNameOverride" }}
{{- if get $values.service . }}
service.{{ . }}: not supported; the ports are named client, peer and metrics
{{- end }}
{{- end }}
{{- range $old, $new := dict "port" "client" "peerPort" "peer" }}
{{- if and (get $values.service $old) (ne (int (get $values.service $old)) (int (get $values.service.ports $new))) }}
service.{{ $old }}: set service.ports.{{ $new }} to the same port
{{- end }}
{{- end }}

{{- with $values.auth.rbac }}
{{- if and .create (eq (toString .enabled) "false") }}
auth.rbac.enabled: set auth.rbac.create to the same value
{{- end }}
{{- if not (or .create .enabled .allowNoneAuthentication) }}
auth.rbac.allowNoneAuthentication: false needs auth.rbac.create
{{- end }}
{{- if gt (len (toString .rootPassword)) 72 }}
auth.rbac.rootPassword: must have at most 72 bytes
{{- end }}
{{- end }}
{{- with $values.auth.token }}
{{- if and .enabled (not (has .type (list "jwt" "simple"))) }}
auth.token.type: must be jwt or simple
{{- end }}
{{- if and (include "etcd.token.secretName" $) (not .privateKey.existingSecret) (not (regexMatch "^[RP]S" .signMethod)) }}
auth.token.signMethod: the generated key is RSA; put a key for {{ .signMethod }} in auth.token.privateKey.existingSecret
{{- end }}
{{- end }}
{{- range $side, $tls := pick $values.auth "client" "peer" }}
{{- $hasFiles := and $tls.secureTransport (not $tls.useAutoTLS) }}
{{- if and $hasFiles (not $tls.existingSecret) }}
auth.{{ $side }}.secureTransport: needs existingSecret or useAutoTLS
{{- end }}
{{- if and $tls.enableAuthentication (not $hasFiles) }}
auth.{{ $side }}.enableAuthentication: needs secureTransport with existingSecret, and without useAutoTLS
{{- end }}
{{- end }}
{{- end -}}

{{/* Takes the chart's context and the live StatefulSet. Fails if that runs etcd, and a rolling update isn't safe. */}}
{{- define "etcd.refuseUnsafeTakeover" -}}
{{- $replicas := int (first .).Values.replicaCount -}}
{{- $selector := include "etcd.selector" (first .) | fromYaml -}}
{{- with last . -}}
{{- $container := first .spec.template.spec.containers -}}
{{- $labels := .spec.template.metadata.labels -}}
{{- $obstacle := "" -}}
{{- if ($container.lifecycle).preStop -}}
{{- $obstacle = "its preStop hook may remove each member" -}}
{{- else if not .spec.volumeClaimTemplates -}}
{{- $obstacle = "it has no PVCs" -}}
{{- else if ne (int .spec.replicas) $replicas -}}
{{- $obstacle = "replicaCount changes too" -}}
{{- end -}}
{{- range $key, $value := $selector -}}
{{- if ne (get $labels $key) $value -}}
{{- $obstacle = printf "the Services would drop its pods, which lack the label %s=%s" $key $value -}}
{{- end -}}
{{- end -}}
{{- if and $obstacle (not (has "statefulset" ($container.command | default list))) (or .spec.replicas .status.replicas) -}}
{{- $steps := printf "run `kubectl scale -n %s statefulset/%s --replicas=0`, and wait until its pods are gone" .metadata.namespace .metadata.name -}}
{{- if ($container.lifecycle).preStop -}}
{{- $steps = print "upgrade the old chart with removeMemberOnContainerTermination=false, then " $steps -}}
{{- end -}}
{{- if eq (dig "persistentVolumeClaimRetentionPolicy" "whenScaled" "" .spec) "Delete" -}}
{{- $steps = print "set persistentVolumeClaimRetentionPolicy.whenScaled=Retain to keep the PVCs, then " $steps -}}
{{- end -}}
{{- fail (printf "%s still runs etcd, and can't be upgraded one pod at a time: %s. Change that, or first %s. See docs/migrate/bitnami.md" .metadata.name $obstacle $steps) -}}
{{- end -}}
{{- end -}}
{{- end -}}
