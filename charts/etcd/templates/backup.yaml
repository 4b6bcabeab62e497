{{- $backup := include "etcd.backup.values" . | fromJson }}
{{- if $backup.enabled }}
{{- $job := $backup.cronjob }}
{{- $args := list "take" (print "--keep-last=" (dig "snapshotHistoryLimit" 1 $job | int)) }}
{{- with $job.keepFor }}
{{- $args = append $args (print "--keep-for=" .) }}
{{- end }}
{{- range $backup.encryption.recipients }}
{{- $args = append $args (print "--recipient=" .) }}
{{- end }}
{{- if not $backup.store.url }}
{{- $args = append $args "--create-store" }}
{{- end }}
{{- $secrets := dict }}
{{- if .Values.auth.client.secureTransport }}
{{- $_ := set $secrets "client" (tpl ($backup.tls.existingSecret | default .Values.auth.client.existingSecret) .) }}
{{- end }}
{{- $env := include "etcd.backup.connection" . | fromYaml }}
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "etcd.backup.metadata" (dict "root" . "name" (include "etcd.backup.name" (list . "snapshotter"))) | nindent 2 }}
spec:
  schedule: {{ $job.schedule | default "*/30 * * * *" | quote }}
  {{- with $job.timeZone }}
  timeZone: {{ quote . }}
  {{- end }}
  suspend: {{ eq (int .Values.replicaCount) 0 }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: {{ dig "historyLimit" 1 $job | int }}
  jobTemplate:
    metadata:
      labels: {{- include "etcd.backup.selector" . | nindent 8 }}
    spec:
      backoffLimit: 3
      {{- /* A Job that hangs would block all later ones. */}}
      activeDeadlineSeconds: {{ $job.activeDeadlineSeconds | default 3600 | int }}
      template: {{- include "etcd.backup.pod" (dict "root" . "args" $args "env" $env "secrets" $secrets "passwordFlag" "--password-file") | nindent 8 }}
{{- if not (or $backup.store.url $backup.pvc.existingClaim) }}
{{- $name := include "etcd.backup.claimName" . }}
{{- /* The access modes and the class are immutable, and Bitnami's chart has other defaults. */}}
{{- $live := (lookup "v1" "PersistentVolumeClaim" (include "etcd.namespace" .) $name).spec | default dict }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "etcd.backup.metadata" (dict "root" . "name" $name "annotations" (include "etcd.keep" .)) | nindent 2 }}
spec:
  accessModes: {{ coalesce $live.accessModes $backup.pvc.accessModes (list "ReadWriteOnce") | toJson }}
  resources:
    requests:
      storage: {{ $backup.pvc.size | default "2Gi" | quote }}
  {{- if hasKey $live "storageClassName" }}
  storageClassName: {{ quote $live.storageClassName }}
  {{- else }}
  {{- with coalesce $backup.pvc.storageClassName .Values.global.storageClass .Values.global.defaultStorageClass }}
  storageClassName: {{ eq . "-" | ternary "" . | quote }}
  {{- end }}
  {{- end }}
---
{{- /* Many classes bind a PVC only for its first pod. Without this one, `helm --wait` would wait for the schedule. */}}
{{ include "etcd.backup.job" (list . "bind" (include "etcd.backup.pod" (dict "root" . "args" (list "--version" "list")))) }}
{{- end }}
{{- end }}
