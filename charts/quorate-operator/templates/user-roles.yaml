{{- if include "operator.clusterScoped" (list . (dig "aggregate" "auto" .Values.rbac)) }}
{{- $kinds := list "etcdclusters" "etcdbackups" "etcdbackupschedules" "etcdrestores" "etcdusers" }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "operator.name" . }}-view
  labels: {{- include "operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [quorate.io]
    resources: [{{ join ", " $kinds }}, etcdmembers]
    verbs: [get, list, watch]
  - apiGroups: [quorate.io]
    resources: [{{ range $kinds }}{{ . }}/status, {{ end }}etcdclusters/scale]
    verbs: [get]
---
# The operator trusts each status and each EtcdMember, which can name a PV, so no user may write them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "operator.name" . }}-edit
  labels: {{- include "operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [quorate.io]
    resources: [{{ join ", " $kinds }}]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [quorate.io]
    resources: [etcdclusters/scale]
    verbs: [update, patch]
{{- end }}
