{{- if and (include "etcd.hasPassword" .) (not .Values.auth.rbac.existingSecret) }}
{{- $given := include "etcd.string" (.Values.auth.rbac.rootPassword | default "") | b64enc }}
{{- $live := lookup "v1" "Secret" (include "etcd.namespace" .) (include "etcd.fullname" .) | dig "data" "etcd-root-password" "" }}
{{- /* The PVCs outlive the release, and their clients know this password. */}}
{{- $keep := and .Values.persistence.enabled (include "etcd.keep" .) }}
apiVersion: v1
kind: Secret
metadata: {{- include "etcd.metadata" (dict "root" . "annotations" $keep) | nindent 2 }}
type: Opaque
data:
  etcd-root-password: {{ coalesce $given $live (randAlphaNum 24 | b64enc) | quote }}
{{- end }}
