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

{{- /*
The operator's image. ghcr.io/quorate/ is only the images' name in the archives, and registry.mirror replaces its host.
*/ -}}
{{- define "operator.image" -}}
{{- if not (or .Values.registry.mirror (and .Values.image.repository .Values.memberImage)) -}}
{{- fail "registry.mirror: this project publishes no images. Push them with `make images REGISTRY=HOST`, and add --set registry.mirror=HOST. See docs/operator/install.md#images" -}}
{{- end -}}
{{- if regexMatch "(^|[.])docker[.]io$" .Values.registry.mirror -}}
{{- fail "registry.mirror: docker.io/quorate doesn't belong to this project. For your own account, set image.repository and memberImage instead" -}}
{{- end -}}
{{- $repository := .Values.image.repository | default "ghcr.io/quorate/quorate-operator" -}}
{{- with .Values.registry.mirror -}}
{{- $repository = regexReplaceAll "^ghcr[.]io/" $repository (printf "%s/" .) -}}
{{- end -}}
{{- if .Values.image.digest -}}
{{- printf "%s@%s" $repository .Values.image.digest -}}
{{- else -}}
{{- printf "%s:%s" $repository (.Values.image.tag | default (printf "v%s" .Chart.AppVersion)) -}}
{{- end -}}
{{- end -}}

{{- /* Someone else may own ghcr.io/quorate, so an image with that name must have been loaded onto the node. */ -}}
{{- define "operator.pullPolicy" -}}
{{- hasPrefix "ghcr.io/quorate/" (include "operator.image" .) | ternary "Never" .Values.image.pullPolicy -}}
{{- end -}}

{{- /* Non-empty if the platform assigns pod UIDs. */ -}}
{{- define "operator.assignsIds" -}}
{{- if eq (toString .Values.platformAssignsIds) "auto" -}}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}yes{{- end -}}
{{- else if .Values.platformAssignsIds -}}yes{{- end -}}
{{- end -}}

{{- /* Runbook annotations of an alert. Takes a list of the root context and the runbook's path. */ -}}
{{- define "operator.runbook" -}}
{{- $page := last . -}}
runbook: {{ $page }}
{{- with (first .).Values.metrics.rules.runbooks }}
runbook_url: {{ . }}/{{ $page }}
{{- end }}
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
# Finds the zones of members, and nodes to which a member can move.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list]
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

{{- /*
Non-empty if a setting for cluster-scoped objects is on. Takes a list of the root context and the setting. With `auto`,
an installation for one namespace omits them, because it may lack the permission to create them.
*/ -}}
{{- define "operator.clusterScoped" -}}
{{- $values := (first .).Values -}}
{{- if eq (toString (last .)) "auto" -}}
{{- if and $values.rbac.create (not $values.watchNamespace) -}}yes{{- end -}}
{{- else if last . -}}yes{{- end -}}
{{- end -}}
