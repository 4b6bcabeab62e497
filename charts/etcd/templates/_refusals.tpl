{{/*
Prints one line for each value that the chart can't honour. Keys that Bitnami's chart doesn't know pass, because parent
charts keep their own settings under `etcd`.
*/}}
{{- define "etcd.refusals" -}}
{{- $values := .Values -}}

{{- if regexMatch "(^|/)(bitnami[a-z]*|milvusdb|openebs|coreos|etcd-development)/etcd$" $values.image.repository }}
image.repository: {{ $values.image.repository }} isn't Quorate. Set image.registry to the registry with its images, image.repository=quorate/quorate and image.tag=""
{{- else if regexMatch "-debian-[0-9]+-r[0-9]+$" (toString $values.image.tag) }}
image.tag: {{ $values.image.tag }} is a tag of Bitnami. Set image.tag="", which selects this chart's release
{{- end }}
{{- include "etcd.refuseRegistry" (list . "image" $values.image) }}
{{- include "etcd.refuseNumber" (list "image.tag" $values.image.tag) }}
{{- if $values.volumePermissions.enabled }}
{{- include "etcd.refuseNumber" (list "volumePermissions.image.tag" $values.volumePermissions.image.tag) }}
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
{{- range include "etcd.list" (list . $values.extraEnvVars) | fromJsonArray }}
{{- if regexMatch "^ETCD_(CFG_.*|CONFIG_FILE|DISASTER_RECOVERY|INITIAL_ADVERTISE_PEER_URLS|INITIAL_CLUSTER|LISTEN_METRICS_URLS|ROOT_PASSWORD.*|START_FROM_SNAPSHOT)$" .name }}
extraEnvVars: {{ .name }} needs Bitnami's scripts or conflicts with the chart's settings; remove it
{{- end }}
{{- end }}
{{- if not (has (toString $values.uniqueEnvVars) (list "auto" "true" "false")) }}
uniqueEnvVars: must be auto, true or false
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
{{- /* --set keeps the digits of a number, but --reuse-values then reads it as a float. The Secret has the original. */}}
{{- if and (or (kindIs "float64" .rootPassword) (kindIs "bool" .rootPassword)) (include "etcd.hasPassword" $) (not .existingSecret) }}
{{- $live := lookup "v1" "Secret" (include "etcd.namespace" $) (include "etcd.fullname" $) | dig "data" "etcd-root-password" "" }}
{{- if ne (b64dec $live) (toJson .rootPassword) }}
auth.rbac.rootPassword: must be in quotes, or given with --set-string. YAML changes values such as 012345, 1.10 and no
{{- end }}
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

{{/* Takes (list KEY VALUE). Prints a line if YAML has read a name as a number, which turns 0123 into 83. */}}
{{- define "etcd.refuseNumber" -}}
{{- if kindIs "float64" (last .) }}
{{ first . }}: must be in quotes, or given with --set-string. YAML changes values such as 012345 and 1.10
{{- end }}
{{- end -}}

{{/*
Takes (list $ KEY IMAGE). Prints a line if the image would come from an account at Docker Hub that the user hasn't
chosen: a name without a host means Docker Hub, and Bitnami's values set that registry.
*/}}
{{- define "etcd.refuseRegistry" -}}
{{- $name := include "etcd.imageName" (list (first .) (last .)) -}}
{{- if or (not (regexMatch "^(localhost|[^/]*[.:][^/]*)/" $name)) (regexMatch "^([^/]*[.])?docker[.]io/quorate/" $name) }}
{{ index . 1 }}.registry: this project publishes no images. Push them with `make images REGISTRY=HOST`, and set {{ index . 1 }}.registry to HOST. See docs/operator/install.md#images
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
{{- if and $obstacle (not (include "etcd.runsQuorate" .)) (or .spec.replicas .status.replicas) -}}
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

{{/*
Takes the chart's context and the live StatefulSet. Fails if the members couldn't reach each other after the upgrade.
They keep the peer URLs with which they joined, and a rolling update has old and new TLS settings side by side.
*/}}
{{- define "etcd.refusePeerChange" -}}
{{- $root := first . -}}
{{- $set := last . -}}
{{- $wanted := include "etcd.environment" $root | fromYaml -}}
{{- $url := get $wanted "ETCD_INITIAL_ADVERTISE_PEER_URLS" -}}
{{- $replicas := int $root.Values.replicaCount -}}
{{- $liveReplicas := max $set.spec.replicas $set.status.replicas -}}
{{- $autoTls := not (empty (get $wanted "ETCD_PEER_AUTO_TLS")) -}}
{{- range include "etcd.list" (list $root $root.Values.extraEnvVars) | fromJsonArray -}}
{{- if eq .name "ETCD_PEER_AUTO_TLS" }}{{ $autoTls = eq (toString .value) "true" }}{{ end -}}
{{- end -}}
{{- $check := dict "url" $url "autoTls" $autoTls "isRolling" (and $replicas $liveReplicas) -}}
{{- $change := include "etcd.peerChange" (set $check "pod" $set.spec.template.spec) -}}
{{- if and $change (gt (max $replicas $liveReplicas) 1) $set.spec.volumeClaimTemplates -}}
{{- /* Pod 0 is the last to be updated. If it has the wanted settings, this upgrade undoes a stalled rollout. */ -}}
{{- $pod := (lookup "v1" "Pod" $set.metadata.namespace (print $set.metadata.name "-0")).spec -}}
{{- if or (not $pod) (include "etcd.peerChange" (set $check "pod" $pod)) -}}
{{- fail (printf "auth.peer, containerPorts.peer, clusterDomain: %s. For the steps, see docs/operate/etcd-chart.md" $change) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes a dict with the live "pod" spec, the wanted "url" and "autoTls", and "isRolling". Prints what can't change. */}}
{{- define "etcd.peerChange" -}}
{{- $live := include "etcd.liveVariables" .pod | fromJson -}}
{{- $url := get $live "ETCD_INITIAL_ADVERTISE_PEER_URLS" | default (list "") | last -}}
{{- $hadAutoTls := get $live "ETCD_PEER_AUTO_TLS" | default (list "") | last | eq "true" -}}
{{- if and (contains "$(MY_POD_NAME)" $url) (ne $url .url) -}}
the members would keep connecting to {{ $url }}, not to {{ .url }}
{{- else if and .isRolling (hasPrefix "https:" $url) (ne $hadAutoTls .autoTls) -}}
a member that verifies certificates would reject those of useAutoTLS during the rollout
{{- end -}}
{{- end -}}

{{/*
Prints one line for each value that has its name from before version 6 of Bitnami's chart, and contradicts the new one.
The old name has no effect.
*/}}
{{- define "etcd.renamedValues" -}}
{{- $values := .Values -}}
{{- $set := kindIs "map" $values.statefulset | ternary $values.statefulset dict -}}
{{- $context := kindIs "map" $values.securityContext | ternary $values.securityContext dict -}}
{{- $strategy := include "etcd.render" (list . $values.updateStrategy) | fromYaml -}}
{{- $pairs := list
  (list "statefulset.replicaCount" $set.replicaCount "replicaCount" $values.replicaCount)
  (list "statefulset.podManagementPolicy" $set.podManagementPolicy "podManagementPolicy" "Parallel")
  (list "statefulset.updateStrategy" $set.updateStrategy "updateStrategy.type" $strategy.type)
  (list "statefulset.rollingUpdatePartition" $set.rollingUpdatePartition "updateStrategy.rollingUpdate.partition" (($strategy.rollingUpdate).partition | default 0))
  (list "envVarsConfigMap" $values.envVarsConfigMap "extraEnvVarsCM" $values.extraEnvVarsCM)
  (list "securityContext.enabled" $context.enabled "podSecurityContext.enabled" $values.podSecurityContext.enabled)
  (list "securityContext.fsGroup" $context.fsGroup "podSecurityContext.fsGroup" $values.podSecurityContext.fsGroup)
  (list "securityContext.runAsUser" $context.runAsUser "containerSecurityContext.runAsUser" $values.containerSecurityContext.runAsUser) -}}
{{- range $pairs }}
{{- $old := include "etcd.string" (index . 1) }}
{{- if and (not (has (index . 1) (list "" nil))) (ne $old (include "etcd.string" (last .))) }}
{{ first . }}: has no effect; remove it, or set {{ index . 2 }} to {{ $old }}
{{- end }}
{{- end }}
{{- if $values.configFileConfigMap }}
configFileConfigMap: has no effect; set flags as ETCD_* variables in extraEnvVars
{{- end }}
{{- if and (eq (toString $values.allowNoneAuthentication) "false") (not (include "etcd.hasPassword" .)) }}
allowNoneAuthentication: has no effect; remove it, or set auth.rbac.create to true
{{- end }}
{{- end -}}

{{/* Prints one line for each value that has no effect, at no risk to the data or the access to it. */}}
{{- define "etcd.ignoredValues" -}}
{{- with .Values }}
{{- if and .persistentVolumeClaimRetentionPolicy.enabled (eq (toString .persistentVolumeClaimRetentionPolicy.whenScaled) "Delete") }}
persistentVolumeClaimRetentionPolicy.whenScaled: has no effect; a scale-down keeps the PVCs, because Delete would make `kubectl scale --replicas=0` delete all data
{{- end }}
{{- if and (hasKey .pdb "enabled") (ne (toString .pdb.enabled) (toString .pdb.create)) }}
pdb.enabled: has no effect; use pdb.create
{{- end }}
{{- if and .metrics.enabled (dig "serviceMonitor" "enabled" false (.metrics | toJson | fromJson)) (not .metrics.podMonitor.enabled) }}
metrics.serviceMonitor.enabled: has no effect; use metrics.podMonitor.enabled
{{- end }}
{{- if .statefulsetLabels }}
statefulsetLabels: has no effect; use commonLabels
{{- end }}
{{- end }}
{{- end -}}
