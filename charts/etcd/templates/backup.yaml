{{- $backup := .Values.disasterRecovery }}
{{- if $backup.enabled }}
{{- $job := $backup.cronjob }}
{{- $args := list "take" (print "--keep-last=" (int $job.snapshotHistoryLimit)) }}
{{- with $job.keepFor }}
{{- $args = append $args (print "--keep-for=" .) }}
{{- end }}
{{- range $backup.encryption.recipients }}
{{- $args = append $args (print "--recipient=" .) }}
{{- end }}
{{- if $backup.encryption.allowPlaintext }}
{{- $args = append $args "--allow-plaintext" }}
{{- end }}
{{- if not $backup.store.url }}
{{- $args = append $args "--create-store" }}
{{- /* A restore runs as the members' user. */}}
{{- if or (hasKey $job.containerSecurityContext "runAsUser") (hasKey $job.podSecurityContext "runAsUser") }}
{{- $args = append $args "--group-readable" }}
{{- end }}
{{- end }}
{{- $secrets := dict }}
{{- if .Values.auth.client.secureTransport }}
{{- $_ := set $secrets "client" (tpl ($backup.tls.existingSecret | default .Values.auth.client.existingSecret) .) }}
{{- end }}
{{- $env := include "etcd.backup.connection" . | fromYaml }}
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "etcd.backup.metadata" (dict "root" . "name" (include "etcd.jobName" (list . "snapshotter"))) | nindent 2 }}
spec:
  schedule: {{ $job.schedule | quote }}
  {{- with $job.timeZone }}
  timeZone: {{ quote . }}
  {{- end }}
  suspend: {{ eq (int .Values.replicaCount) 0 }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: {{ int $job.historyLimit }}
  jobTemplate:
    metadata:
      labels: {{- include "etcd.backup.selector" . | nindent 8 }}
    spec:
      backoffLimit: 3
      {{- /* A Job that hangs would block all later ones. */}}
      activeDeadlineSeconds: {{ int $job.activeDeadlineSeconds }}
      template: {{- include "etcd.backup.pod" (dict "root" . "args" $args "env" $env "secrets" $secrets "passwordFlag" "--password-file") | nindent 8 }}
{{- $hasOwnClaim := not (or $backup.store.url $backup.pvc.existingClaim) }}
{{- if $hasOwnClaim }}
{{- $name := include "etcd.backup.claimName" . }}
{{- /* The access modes and the class are immutable, and Bitnami's chart has other defaults. */}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" (include "etcd.namespace" .) $name }}
{{- $live := $claim.spec | default dict }}
{{- $class := coalesce $backup.pvc.storageClassName .Values.global.storageClass .Values.global.defaultStorageClass }}
{{- /* A class that Kubernetes has filled in stays out of the manifests, or a rollback would try to remove it. */}}
{{- $isDefaulted := or (and (not $claim) (not $class)) (dig "metadata" "annotations" "quorate.io/default-class" "" $claim) }}
{{- $annotations := include "etcd.keep" . | fromYaml }}
{{- if $isDefaulted }}
{{- $_ := set $annotations "quorate.io/default-class" "true" }}
{{- end }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "etcd.backup.metadata" (dict "root" . "name" $name "annotations" (toYaml $annotations)) | nindent 2 }}
spec:
  accessModes: {{ $live.accessModes | default $backup.pvc.accessModes | toJson }}
  resources:
    requests:
      storage: {{ $backup.pvc.size | quote }}
  {{- if and (hasKey $live "storageClassName") (not $isDefaulted) }}
  storageClassName: {{ quote $live.storageClassName }}
  {{- else if and $class (not $isDefaulted) }}
  storageClassName: {{ eq $class "-" | ternary "" $class | quote }}
  {{- end }}
{{- end }}
{{- /* The members need the listing only to create a cluster. It is retried until the store responds. */}}
{{- $record := lookup "v1" "ConfigMap" (include "etcd.namespace" .) (include "etcd.bootstrapName" .) }}
{{- $set := lookup "apps/v1" "StatefulSet" (include "etcd.namespace" .) (include "etcd.fullname" .) }}
{{- if not (or (dig "metadata" "annotations" "quorate.io/cluster-id" "" $record) (dig "status" "readyReplicas" 0 $set)) }}
---
{{ include "etcd.backup.job" (list . "list" 1000000 (include "etcd.backup.listingPod" .)) }}
{{- else if $hasOwnClaim }}
{{- /* Many classes bind a PVC only for its first pod. Without this one, `helm --wait` would wait for the schedule. */}}
---
{{ include "etcd.backup.job" (list . "bind" 2 (include "etcd.backup.pod" (dict "root" . "args" (list "--version" "list")))) }}
{{- end }}
{{- end }}
