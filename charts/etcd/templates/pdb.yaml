{{- if .Values.pdb.create }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "etcd.metadata" (dict "root" .) | nindent 2 }}
spec:
  {{- if and .Values.pdb.minAvailable (not .Values.pdb.maxUnavailable) }}
  minAvailable: {{ .Values.pdb.minAvailable }}
  {{- else }}
  maxUnavailable: {{ .Values.pdb.maxUnavailable | default 1 }}
  {{- end }}
  selector:
    matchLabels: {{- include "etcd.selector" . | nindent 6 }}
{{- end }}
