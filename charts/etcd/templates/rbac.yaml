{{- $account := include "etcd.serviceAccountName" . }}
{{- with .Values.serviceAccount }}
{{- if .create }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "etcd.metadata" (dict "root" $ "name" $account "labels" .labels "annotations" .annotations) | nindent 2 }}
automountServiceAccountToken: {{ .automountServiceAccountToken }}
---
{{- end }}
{{- end }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "etcd.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ include "etcd.fullname" . | quote }}]
    verbs: [get]
  {{- with include "etcd.bootstrapName" . }}
  {{- /* To find earlier data before pod 0 creates a cluster. */}}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ quote . }}]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: {{ append (include "etcd.memberClaims" $ | splitList " ") (include "etcd.backup.claimName" $) | toJson }}
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ include "etcd.fullname" $ }}-0]
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "etcd.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "etcd.fullname" . | quote }}
subjects:
  {{- range list $account (ternary (include "etcd.backup.serviceAccountName" .) $account (not (empty .Values.disasterRecovery.enabled))) | uniq }}
  - kind: ServiceAccount
    name: {{ quote . }}
    namespace: {{ include "etcd.namespace" $ | quote }}
  {{- end }}
