{{- /* Restores into pod 0's PVC, as a cluster of one. The other pods start empty, and join it. */}}
{{- with .Values.disasterRecovery.restore.id }}
{{- $id := include "etcd.string" . }}
{{- $pod := print (include "etcd.fullname" $) "-0" }}
{{- $claim := print "data-" $pod }}
{{- range $ordinal := untilStep 1 9 1 }}
{{- with lookup "v1" "PersistentVolumeClaim" (include "etcd.namespace" $) (printf "data-%s-%d" (include "etcd.fullname" $) $ordinal) }}
{{- fail (printf "disasterRecovery.restore.id: the PVC %s would bring the old cluster back. Delete the PVCs of all members first: see docs/operate/etcd-chart.md" .metadata.name) }}
{{- end }}
{{- end }}
{{- $url := include "etcd.podUrl" (list $ $pod "peer") }}
{{- $dataDir := "/bitnami/etcd/data" }}
{{- range include "etcd.list" (list $ $.Values.extraEnvVars) | fromJsonArray }}
{{- if and (eq .name "ETCD_DATA_DIR") .value }}
{{- $dataDir = replace "$(MY_POD_NAME)" $pod .value }}
{{- end }}
{{- end }}
{{- /* A new token gives a new timeline, even if the same state is restored again. */}}
{{- $args := list "restore" (print "--data-dir=" $dataDir) (print "--name=" $pod) (print "--initial-cluster=" $pod "=" $url)
  (print "--initial-advertise-peer-urls=" $url) (print "--initial-cluster-token=" $id "-" $.Release.Revision) }}
{{- if ne $id "latest" }}
{{- $args = append $args (print "--id=" $id) }}
{{- end }}
{{- /* If the restore fails, this annotation keeps pod 0 from starting empty. */}}
{{- $annotations := include "etcd.merge" (list $ (dict "quorate.io/restore" $id) (include "etcd.keep" $) $.Values.persistence.annotations) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "etcd.metadata" (dict "root" $ "name" $claim "labels" $.Values.persistence.labels "annotations" $annotations) | nindent 2 }}
spec: {{- include "etcd.dataClaimSpec" $ | nindent 2 }}
---
{{- $template := include "etcd.backup.pod" (dict "root" $ "args" $args "dataClaim" $claim "passwordFlag" "--root-password-file") }}
{{ include "etcd.backup.job" (list $ "restore" 2 $template) }}
{{- end }}
