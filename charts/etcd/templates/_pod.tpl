{{/* Takes (list $ IMAGE). Prints the image's name without a tag. */}}
{{- define "etcd.imageName" -}}
{{- list ((first .).Values.global.imageRegistry | default (last .).registry) (last .).repository | compact | join "/" -}}
{{- end -}}

{{/*
Takes (list $ IMAGE). Prints a container's image and pull policy. ghcr.io/quorate/ is only the images' name in the
archives. Someone else may own it, so such an image must have been loaded onto the node.
*/}}
{{- define "etcd.imageFields" -}}
{{- $root := first . -}}
{{- $name := include "etcd.imageName" . -}}
{{- with last . -}}
{{- $tag := .tag | default (print "v" $root.Chart.Version) -}}
image: {{ empty .digest | ternary (print $name ":" $tag) (print $name "@" .digest) | quote }}
imagePullPolicy: {{ hasPrefix "ghcr.io/quorate/" $name | ternary "Never" .pullPolicy }}
{{- end -}}
{{- end -}}

{{/* Takes (list $ CONTEXT). Prints a security context, without the IDs that OpenShift assigns. */}}
{{- define "etcd.securityContext" -}}
{{- $root := first . -}}
{{- $context := (last .).enabled | ternary (omit (last .) "enabled") (pick (last .) "runAsUser") -}}
{{- $adapt := $root.Values.global.compatibility.openshift.adaptSecurityContext -}}
{{- if or (eq $adapt "force") (and (eq $adapt "auto") ($root.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}

{{- define "etcd.affinityPresets" -}}
{{- $pods := dict "matchLabels" (include "etcd.selector" . | fromYaml) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $pods | toJson -}}
{{- range $kind := list "podAffinity" "podAntiAffinity" }}
{{- with get $.Values (print $kind "Preset") }}
{{ $kind }}:
  {{- if eq . "hard" }}
  requiredDuringSchedulingIgnoredDuringExecution: [{{ $term }}]
  {{- else }}
  preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ $term }} }]
  {{- end }}
{{- end }}
{{- end }}
{{- $nodes := .Values.nodeAffinityPreset }}
{{- with $nodes.type }}
{{- $values := list }}
{{- range $nodes.values }}
{{- $values = append $values (include "etcd.string" .) }}
{{- end }}
{{- $term = dict "matchExpressions" (list (dict "key" $nodes.key "operator" "In" "values" $values)) | toJson }}
nodeAffinity:
  {{- if eq . "hard" }}
  requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{{ $term }}]}
  {{- else }}
  preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {{ $term }} }]
  {{- end }}
{{- end }}
{{- end -}}

{{/* Takes (list $ POD SIDE). Prints the "client" or "peer" URL of a pod. */}}
{{- define "etcd.podUrl" -}}
{{- $root := first . -}}
{{- $host := list (index . 1) (include "etcd.headlessName" $root) (include "etcd.namespace" $root) "svc" $root.Values.clusterDomain -}}
{{ include (print "etcd." (last .) "Protocol") $root }}://{{ join "." $host }}:{{ get $root.Values.containerPorts (last .) }}
{{- end -}}

{{- define "etcd.serviceUrl" -}}
{{- $host := list (include "etcd.fullname" .) (include "etcd.namespace" .) "svc" .Values.clusterDomain -}}
{{ include "etcd.clientProtocol" . }}://{{ join "." $host }}:{{ .Values.service.ports.client }}
{{- end -}}

{{/* The member's environment as a map. It doesn't depend on replicaCount, so scaling restarts no pod. */}}
{{- define "etcd.environment" -}}
ETCD_NAME: $(MY_POD_NAME)
ETCD_DATA_DIR: /bitnami/etcd/data
ETCD_LISTEN_CLIENT_URLS: {{ include "etcd.clientProtocol" . }}://0.0.0.0:{{ .Values.containerPorts.client }}
ETCD_LISTEN_PEER_URLS: {{ include "etcd.peerProtocol" . }}://0.0.0.0:{{ .Values.containerPorts.peer }}
ETCD_LISTEN_METRICS_URLS: http://0.0.0.0:{{ .Values.containerPorts.metrics }}
ETCD_INITIAL_ADVERTISE_PEER_URLS: {{ include "etcd.podUrl" (list . "$(MY_POD_NAME)" "peer") }}
ETCD_ADVERTISE_CLIENT_URLS: {{ include "etcd.podUrl" (list . "$(MY_POD_NAME)" "client") }}
  {{- if .Values.service.enabled }},{{ include "etcd.serviceUrl" . }}{{ end }}
ETCD_LOG_LEVEL: {{ ternary "debug" .Values.logLevel .Values.image.debug | toJson }}
ETCD_AUTO_COMPACTION_MODE: {{ toJson .Values.autoCompactionMode }}
{{- /* As a string, because 0 differs from no value. */}}
{{- if not (kindIs "invalid" .Values.autoCompactionRetention) }}
ETCD_AUTO_COMPACTION_RETENTION: {{ include "etcd.string" .Values.autoCompactionRetention | quote }}
{{- end }}
GOMAXPROCS: {{ toJson .Values.maxProcs }}
QUORATE_CONFIG_MAP: {{ include "etcd.bootstrapName" . | quote }}
{{- if include "etcd.token.secretName" . }}
{{- with .Values.auth.token }}
ETCD_AUTH_TOKEN: jwt,priv-key=/opt/bitnami/etcd/certs/token/{{ .privateKey.filename }},sign-method={{ .signMethod }},ttl={{ .ttl }}
{{- end }}
{{- end }}
{{- range $side, $prefix := dict "client" "ETCD" "peer" "ETCD_PEER" }}
{{- $tls := get $.Values.auth $side }}
{{- if and $tls.secureTransport $tls.useAutoTLS }}
{{ $prefix }}_AUTO_TLS: true
{{- else if $tls.secureTransport }}
{{ $prefix }}_CERT_FILE: /opt/bitnami/etcd/certs/{{ $side }}/{{ $tls.certFilename }}
{{ $prefix }}_KEY_FILE: /opt/bitnami/etcd/certs/{{ $side }}/{{ $tls.certKeyFilename }}
{{ $prefix }}_CLIENT_CERT_AUTH: {{ $tls.enableAuthentication }}
{{- if or $tls.enableAuthentication $tls.caFilename }}
{{ $prefix }}_TRUSTED_CA_FILE: /opt/bitnami/etcd/certs/{{ $side }}/{{ $tls.caFilename | default "ca.crt" }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The Secrets to mount, by volume name. Sidecars may rely on Bitnami's volume names. */}}
{{- define "etcd.secretVolumes" -}}
{{- if include "etcd.hasPassword" . }}
etcd-secrets: {dir: secrets, secret: {{ include "etcd.secretName" . | quote }} }
{{- end }}
{{- with include "etcd.token.secretName" . }}
etcd-jwt-token: {dir: certs/token, secret: {{ quote . }} }
{{- end }}
{{- range $side, $tls := pick .Values.auth "client" "peer" }}
{{- if and $tls.secureTransport (not $tls.useAutoTLS) }}
etcd-{{ $side }}-certs: {dir: certs/{{ $side }}, secret: {{ tpl $tls.existingSecret $ | quote }} }
{{- end }}
{{- end }}
{{- end -}}

{{/* The fields that decide where a member runs. */}}
{{- define "etcd.scheduling" -}}
{{- $fields := pick .Values "hostAliases" "nodeSelector" "priorityClassName" "runtimeClassName" "schedulerName" "tolerations" -}}
{{- set $fields "affinity" (.Values.affinity | default (include "etcd.affinityPresets" . | fromYaml)) | toYaml -}}
{{- end -}}

{{/* The image pull Secrets of all pods, as JSON. */}}
{{- define "etcd.pullSecrets" -}}
{{- $secrets := list -}}
{{- range list .Values.global.imagePullSecrets .Values.image.pullSecrets .Values.volumePermissions.image.pullSecrets -}}
{{- range . -}}
{{- $secrets = append $secrets (kindIs "map" . | ternary . (dict "name" .)) -}}
{{- end -}}
{{- end -}}
{{- uniq $secrets | toJson -}}
{{- end -}}

{{- define "etcd.volumePermissions" -}}
- name: volume-permissions
  {{- include "etcd.imageFields" (list . .Values.volumePermissions.image) | nindent 2 }}
  command: [chown, -R, "{{ int .Values.containerSecurityContext.runAsUser }}:{{ int .Values.podSecurityContext.fsGroup }}", /bitnami/etcd]
  securityContext: {runAsUser: 0, runAsNonRoot: false}
  resources: {{- toYaml .Values.volumePermissions.resources | nindent 4 }}
  volumeMounts:
    - {name: data, mountPath: /bitnami/etcd}
{{- end -}}

{{/* Takes a dict with "root", "account", "labels" and "command". Prints the template of the pod that creates the Secrets. */}}
{{- define "etcd.secretsPod" -}}
{{- $root := .root -}}
{{- /* A service mesh's sidecar would keep the Job from completing. */ -}}
metadata:
  labels: {{- include "etcd.merge" (list $root .labels (dict "sidecar.istio.io/inject" "false") $root.Values.commonLabels) | nindent 4 }}
  annotations: {linkerd.io/inject: disabled}
spec:
  restartPolicy: OnFailure
  serviceAccountName: {{ quote .account }}
  enableServiceLinks: false
  securityContext: {{- include "etcd.securityContext" (list $root $root.Values.podSecurityContext) | nindent 4 }}
  {{- $fields := omit (include "etcd.scheduling" $root | fromYaml) "affinity" }}
  {{- include "etcd.fields" (list $root (set $fields "imagePullSecrets" (include "etcd.pullSecrets" $root | fromJsonArray))) | trim | nindent 2 }}
  containers:
    - name: secrets
      {{- include "etcd.imageFields" (list $root $root.Values.image) | nindent 6 }}
      command: {{- toYaml .command | nindent 8 }}
      workingDir: /
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext: {{- include "etcd.securityContext" (list $root $root.Values.containerSecurityContext) | nindent 8 }}
      {{- /* A ResourceQuota requires them. With the members' own, the waiting members could leave no room for this pod. */}}
      resources:
        requests: {cpu: 100m, memory: 64Mi}
        limits: {cpu: 500m, memory: 128Mi}
{{- end -}}

{{- define "etcd.dataClaimSpec" -}}
{{- with .Values.persistence -}}
{{- include "etcd.fields" (list $ (pick . "accessModes" "selector")) | trim }}
resources:
  requests:
    storage: {{ quote .size }}
{{- with coalesce $.Values.global.storageClass .storageClass $.Values.global.defaultStorageClass }}
storageClassName: {{ eq . "-" | ternary "" . | quote }}
{{- end }}
{{- end -}}
{{- end -}}

{{/* Takes a map. Prints its entries that aren't empty as a container's `env`, in JSON. */}}
{{- define "etcd.variables" -}}
{{- $variables := list -}}
{{- range $name, $value := . -}}
{{- if $value -}}
{{- $variables = append $variables (dict "name" $name "value" (include "etcd.string" $value)) -}}
{{- end -}}
{{- end -}}
{{- toJson $variables -}}
{{- end -}}

{{/*
Takes (list $ STATEFULSET), the live one if any. Not empty if an overridden variable keeps both of its entries.
Server-side apply, the default since Helm 4, rejects that. But client-side apply deletes both entries if one goes.
*/}}
{{- define "etcd.repeatsVariables" -}}
{{- $unique := toString (first .).Values.uniqueEnvVars -}}
{{- if eq $unique "false" -}}
true
{{- else if ne $unique "true" -}}
{{- if hasPrefix "v3." (first .).Capabilities.HelmVersion.Version }}true{{ end -}}
{{- with last . -}}
{{- range include "etcd.liveVariables" .spec.template.spec | fromJson -}}
{{- if gt (len .) 1 }}true{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Takes (list $ ENV EXTRA_ENV_VARS MAY_REPEAT). Prints a container's `env`. Without duplicates, the container gets the
same values as with them: the last entry wins, and a $(NAME) before it refers to the entry that it replaces.
*/}}
{{- define "etcd.overrideVariables" -}}
{{- $mayRepeat := last . -}}
{{- $all := concat (index . 1) (include "etcd.list" (list (first .) (index . 2)) | fromJsonArray) -}}
{{- $lastIndex := dict -}}
{{- range $index, $variable := $all -}}
{{- $_ := set $lastIndex $variable.name $index -}}
{{- end -}}
{{- $replaced := dict -}}
{{- $moved := list -}}
{{- range $index, $variable := $all -}}
  {{- if not (kindIs "invalid" .value) -}}
    {{- $_ := set . "value" (include "etcd.string" .value) -}}
    {{- range $name, $value := $replaced -}}
      {{- $_ := set $variable "value" (replace (printf "$(%s)" $name) $value $variable.value) -}}
    {{- end -}}
  {{- end -}}
  {{- if has .name $moved -}}
  {{- else if or (eq $index (get $lastIndex .name)) $mayRepeat -}}
    {{- $_ := unset $replaced .name }}
- {{ toJson . }}
  {{- else if .valueFrom -}}
    {{- /* There is no text to put in place of the references, so the last entry moves here. */ -}}
    {{- $moved = append $moved .name }}
- {{ index $all (get $lastIndex .name) | toJson }}
  {{- else -}}
    {{- $_ := set $replaced .name (.value | default "") -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes a live pod spec. Prints the variables of its first container as a JSON map of their entries' lists. */}}
{{- define "etcd.liveVariables" -}}
{{- $variables := dict -}}
{{- range (first .containers).env -}}
{{- $_ := set $variables .name (append (get $variables .name | default list) (.value | default "")) -}}
{{- end -}}
{{- toJson $variables -}}
{{- end -}}
