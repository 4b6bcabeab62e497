{{- define "etcd.fullname" -}}
{{- $name := .Values.nameOverride | default .Chart.Name -}}
{{- $qualified := contains $name .Release.Name | ternary .Release.Name (print .Release.Name "-" $name) -}}
{{- .Values.fullnameOverride | default $qualified | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{/*
APISIX's chart finds the Secret through this template of Bitnami's library. Template names are global, so it must also
give Bitnami's result for the parent's other subcharts.
*/}}
{{- define "common.names.fullname" -}}
{{- include "etcd.fullname" . -}}
{{- end -}}

{{- define "etcd.namespace" -}}
{{- .Values.namespaceOverride | default .Release.Namespace -}}
{{- end -}}

{{- define "etcd.headlessName" -}}
{{- print (include "etcd.fullname" .) "-headless" | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{/* Takes (list $ SUFFIX). A CronJob's name has at most 52 characters. A hash keeps shortened names apart. */}}
{{- define "etcd.jobName" -}}
{{- $name := include "etcd.fullname" (first .) -}}
{{- if gt (len $name) 40 -}}
{{- $name = print (trunc 33 $name | trimAll "-.") "-" (sha256sum $name | trunc 6) -}}
{{- end -}}
{{ $name }}-{{ last . }}
{{- end -}}

{{/* The ConfigMap that keeps the pods from starting empty. Empty if the release keeps neither PVCs nor backups. */}}
{{- define "etcd.bootstrapName" -}}
{{- if or .Values.persistence.enabled .Values.disasterRecovery.enabled }}{{ include "etcd.fullname" . }}-bootstrap{{ end -}}
{{- end -}}

{{/* The names of the PVCs that members may have left, by ordinal and separated by spaces. */}}
{{- define "etcd.memberClaims" -}}
{{- range until (max 9 .Values.replicaCount | int) }}{{ if . }} {{ end }}data-{{ include "etcd.fullname" $ }}-{{ . }}{{ end -}}
{{- end -}}

{{- define "etcd.serviceAccountName" -}}
{{- .Values.serviceAccount.name | default (ternary (include "etcd.fullname" .) "default" .Values.serviceAccount.create) -}}
{{- end -}}

{{/* Not empty if authentication is on. Older values have `enabled` in place of `create`. */}}
{{- define "etcd.hasPassword" -}}
{{- if or .Values.auth.rbac.create .Values.auth.rbac.enabled }}true{{ end -}}
{{- end -}}

{{- define "etcd.secretName" -}}
{{- tpl (.Values.auth.rbac.existingSecret | default (include "etcd.fullname" .)) . -}}
{{- end -}}

{{- define "etcd.secretPasswordKey" -}}
{{- and .Values.auth.rbac.existingSecret .Values.auth.rbac.existingSecretPasswordKey | default "etcd-root-password" -}}
{{- end -}}

{{/* The Secret with the JWT signing key. Empty if the members use simple tokens. */}}
{{- define "etcd.token.secretName" -}}
{{- $token := .Values.auth.token -}}
{{- if and $token.enabled (eq $token.type "jwt") -}}
  {{- if $token.privateKey.existingSecret -}}
    {{- tpl $token.privateKey.existingSecret . -}}
  {{- else if include "etcd.hasPassword" . -}}
    {{- print (include "etcd.fullname" .) "-jwt-token" | trunc 63 | trimSuffix "-" -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The fields of `recovery` that are set, as strings. 0 counts as set. */}}
{{- define "etcd.recovery" -}}
{{- range $key, $value := pick (.Values.recovery | default dict) "ordinal" "id" }}
{{- if not (has $value (list "" nil)) }}
{{ $key }}: {{ include "etcd.string" $value | quote }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "etcd.clientProtocol" -}}
http{{ if .Values.auth.client.secureTransport }}s{{ end }}
{{- end -}}

{{- define "etcd.peerProtocol" -}}
http{{ if .Values.auth.peer.secureTransport }}s{{ end }}
{{- end -}}

{{/* Not empty if opening the client port to scrapers would defeat the NetworkPolicy, so they must use the other port. */}}
{{- define "etcd.scrapesAroundPolicy" -}}
{{- with .Values -}}
{{- if and .metrics.enabled (not .metrics.useSeparateEndpoint) .networkPolicy.enabled (not .networkPolicy.allowExternal) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- define "etcd.scrapePort" -}}
{{- if or .Values.metrics.useSeparateEndpoint (include "etcd.scrapesAroundPolicy" .) }}metrics{{ else }}client{{ end -}}
{{- end -}}

{{/* Takes the live StatefulSet. Not empty if this chart has rendered it. */}}
{{- define "etcd.runsQuorate" -}}
{{- if has "statefulset" ((first .spec.template.spec.containers).command | default list) }}true{{ end -}}
{{- end -}}

{{/*
A scalar as a string. Helm reads numbers as floats, and would print 1000000 as 1e+06. It has lost the text of 1.10, and
the last digits of a long number.
*/}}
{{- define "etcd.string" -}}
{{- if not (kindIs "float64" .) -}}
{{- . -}}
{{- else if regexMatch "^-?[0-9]{1,15}$" (toJson .) -}}
{{- toJson . -}}
{{- else -}}
{{- fail (printf "the values have the number %s where text is expected, and Helm may have changed it: put it in quotes" (toJson .)) -}}
{{- end -}}
{{- end -}}

{{/* Takes (list $ VALUE). Prints the value as YAML, and expands its templates. Prints nothing if it is empty. */}}
{{- define "etcd.render" -}}
{{- with last . -}}
{{- tpl (kindIs "string" . | ternary . (toYaml .)) (first $) -}}
{{- end -}}
{{- end -}}

{{/* Takes (list $ LIST). Prints the rendered list as JSON. */}}
{{- define "etcd.list" -}}
{{- $parsed := print "list:\n" (include "etcd.render" . | indent 2) | fromYaml -}}
{{- with $parsed.Error }}{{ fail (print "a list in the values isn't valid YAML: " .) }}{{ end -}}
{{- $parsed.list | default list | toJson -}}
{{- end -}}

{{/*
Takes (list $ MAP...) with labels or annotations. Prints the union of the rendered maps, with strings as values, which
Kubernetes requires. Earlier ones win.
*/}}
{{- define "etcd.merge" -}}
{{- $merged := dict -}}
{{- range rest . -}}
{{- $map := include "etcd.render" (list (first $) .) | fromYaml -}}
{{- range $key, $value := $map -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $_ := set $map $key (include "etcd.string" $value) -}}
{{- end -}}
{{- end -}}
{{- $merged = merge $merged $map -}}
{{- end -}}
{{- toYaml $merged -}}
{{- end -}}

{{/* Takes (list $ MAP). Prints the rendered fields of the map that aren't empty. */}}
{{- define "etcd.fields" -}}
{{- range $name, $value := last . }}
{{- if $value }}
{{- $template := has $name (list "annotations" "labels" "nodeSelector") | ternary "etcd.merge" "etcd.render" }}
{{ $name }}: {{- include $template (list (first $) $value) | nindent 2 }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "etcd.selector" -}}
{{- $custom := include "etcd.merge" (list . .Values.podLabels .Values.commonLabels) | fromYaml -}}
{{- $name := .Values.nameOverride | default .Chart.Name | trunc 63 | trimSuffix "-" -}}
app.kubernetes.io/name: {{ get $custom "app.kubernetes.io/name" | default $name | quote }}
app.kubernetes.io/instance: {{ get $custom "app.kubernetes.io/instance" | default .Release.Name | quote }}
app.kubernetes.io/component: etcd
{{- end -}}

{{/* Takes (dict "root" $), and optionally "name", "namespace", "labels" and "annotations". */}}
{{- define "etcd.metadata" -}}
{{- $root := .root -}}
{{- $chart := print $root.Chart.Name "-" $root.Chart.Version | replace "+" "_" -}}
{{- $helm := dict "app.kubernetes.io/managed-by" $root.Release.Service "helm.sh/chart" $chart -}}
name: {{ .name | default (include "etcd.fullname" $root) | quote }}
namespace: {{ .namespace | default (include "etcd.namespace" $root) | quote }}
labels: {{- include "etcd.merge" (list $root .labels $root.Values.commonLabels (include "etcd.selector" $root) $helm) | nindent 2 }}
{{- if or .annotations $root.Values.commonAnnotations }}
annotations: {{- include "etcd.merge" (list $root .annotations $root.Values.commonAnnotations) | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The annotations of an object that outlives the release. Helm's doesn't keep Argo CD and Flux from pruning. */}}
{{- define "etcd.keep" -}}
{{- $argo := "argocd.argoproj.io/sync-options" -}}
{{- $common := get (include "etcd.merge" (list . .Values.commonAnnotations) | fromYaml) $argo -}}
helm.sh/resource-policy: keep
{{ $argo }}: {{ list $common "Prune=false,Delete=false" | compact | join "," | quote }}
kustomize.toolkit.fluxcd.io/prune: disabled
{{- end -}}
