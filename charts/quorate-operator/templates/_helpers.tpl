{{- define "operator.name" -}}
{{- if contains "quorate-operator" .Release.Name -}}
{{- .Release.Name | trunc 63 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-quorate-operator" .Release.Name | trunc 63 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "operator.selector" -}}
app.kubernetes.io/name: quorate-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "operator.labels" -}}
{{ include "operator.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "operator.serviceAccount" -}}
{{- if .Values.serviceAccount.name -}}
{{- .Values.serviceAccount.name -}}
{{- else if .Values.serviceAccount.create -}}
{{- include "operator.name" . -}}
{{- else -}}
default
{{- end -}}
{{- end -}}

{{- define "operator.image" -}}
{{- $repository := .Values.image.repository -}}
{{- with (.Values.registry).mirror -}}
{{- $repository = regexReplaceAll "^ghcr[.]io/" $repository (printf "%s/" .) -}}
{{- end -}}
{{- if .Values.image.digest -}}
{{- printf "%s@%s" $repository .Values.image.digest -}}
{{- else -}}
{{- printf "%s:%s" $repository (.Values.image.tag | default (printf "v%s" .Chart.AppVersion)) -}}
{{- end -}}
{{- end -}}

{{- /* Non-empty if the platform assigns pod UIDs. */ -}}
{{- define "operator.assignsIds" -}}
{{- if eq (toString .Values.platformAssignsIds) "auto" -}}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}yes{{- end -}}
{{- else if .Values.platformAssignsIds -}}yes{{- end -}}
{{- end -}}

{{- define "operator.runbookBase" -}}
{{- .Values.metrics.rules.runbooks | default "https://github.com/quorate/quorate/blob/main" -}}
{{- end -}}

{{- /* Runbook annotations of an alert. Takes a list of the root context and the runbook's path. */ -}}
{{- define "operator.runbook" -}}
{{- $page := last . -}}
runbook: {{ $page }}
runbook_url: {{ include "operator.runbookBase" (first .) }}/{{ $page }}
{{- end -}}

{{- /* Least-privilege RBAC rules. The operator reads Secrets by name and can't list them. */ -}}
{{- define "operator.rules" -}}
# create and delete are for restore drills; patch writes the saved-state annotation.
- apiGroups: [quorate.io]
  resources: [etcdclusters]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [quorate.io]
  resources: [etcdclusters/status]
  verbs: [patch]
- apiGroups: [quorate.io]
  resources: [etcdmembers]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [quorate.io]
  resources: [etcdbackups]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [quorate.io]
  resources: [etcdbackupschedules, etcdrestores]
  verbs: [get, list, watch, patch]
- apiGroups: [quorate.io]
  resources: [etcdusers]
  verbs: [get, list, watch]
- apiGroups: [quorate.io]
  resources: [etcdbackups/status, etcdbackupschedules/status, etcdrestores/status, etcdusers/status]
  verbs: [patch]
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, list, watch, create, delete]
- apiGroups: [apps]
  resources: [deployments]
  verbs: [get, create, patch, delete]
# Checks whether a namespace is being deleted, and identifies the Kubernetes cluster by the uid of kube-system.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
- apiGroups: [""]
  resources: [pods, persistentvolumeclaims, services]
  verbs: [get, list, watch, create, patch, delete]
{{- if not .Values.watchNamespace }}
# For spec.resizeInPlace. A namespace's admin lacks this permission, and so couldn't grant it.
- apiGroups: [""]
  resources: [pods/resize]
  verbs: [patch]
# Sets the reclaim policy of PVs to Retain while their members restart.
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get, patch]
# Finds the zones of members, for leader priorities.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get]
{{- end }}
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [monitoring.coreos.com]
  resources: [podmonitors]
  verbs: [get, create, patch, delete]
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, list, create, patch, delete]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end -}}

{{/* Must match the operator's Lease name. Each watched namespace has a separate leader election. */}}
{{- define "operator.lease" -}}
quorate-operator{{ with .Values.watchNamespace }}-{{ . }}{{ end }}
{{- end -}}
