{{- with .Values.backupSchedule }}
{{- $name := include "cluster.name" $ }}
apiVersion: quorate.io/v1alpha1
kind: EtcdBackupSchedule
metadata:
  name: {{ toYaml $name }}
  namespace: {{ toYaml $.Release.Namespace }}
  labels: {{- include "cluster.labels" $ | nindent 4 }}
spec: {{- set (deepCopy .) "clusterName" $name | toYaml | nindent 2 }}
{{- end }}
