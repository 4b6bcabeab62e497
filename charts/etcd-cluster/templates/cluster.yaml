{{- $name := include "cluster.name" . }}
{{- range (lookup "quorate.io/v1alpha1" "EtcdCluster" .Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- if and (eq (get $labels "app.kubernetes.io/name") "etcd-cluster") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (ne .metadata.name $name) }}
{{- fail (printf "name: this release has the EtcdCluster %s, and a cluster can't be renamed: helm would delete it and create an empty one. Install another release, and restore a backup into it" .metadata.name) }}
{{- end }}
{{- end }}
{{- $spec := deepCopy (.Values.spec | default dict) }}
{{- /* A cluster that is installed again must find the backups of its schedule, and be able to read them. */}}
{{- with .Values.backupSchedule }}
{{- $backups := pick . "store" "encryption" "worker" }}
{{- $auto := ($spec.bootstrap).auto | default dict }}
{{- if or (not $spec.bootstrap) (and $auto (not $auto.scheduleName) (deepEqual ($auto.store | default .store) .store)) }}
{{- range $key, $value := $auto }}
{{- $_ := set $backups $key $value }}
{{- end }}
{{- $_ := set $spec "bootstrap" (set ($spec.bootstrap | default dict) "auto" $backups) }}
{{- end }}
{{- end }}
apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata:
  name: {{ toYaml $name }}
  namespace: {{ toYaml .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
spec: {{- toYaml $spec | nindent 2 }}
