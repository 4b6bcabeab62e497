{{- $metrics := .Values.metrics }}
{{- with and $metrics.enabled $metrics.podMonitor.enabled $metrics.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "etcd.metadata" (dict "root" $ "namespace" .namespace "labels" .additionalLabels) | nindent 2 }}
spec:
  namespaceSelector:
    matchNames: [{{ include "etcd.namespace" $ | quote }}]
  selector:
    matchLabels: {{- include "etcd.selector" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: {{ include "etcd.scrapePort" $ }}
      {{- $fields := pick . "interval" "scrapeTimeout" "scheme" "tlsConfig" "relabelings" }}
      {{- /* These two describe the client port. */}}
      {{- if include "etcd.scrapesAroundPolicy" $ }}
      {{- $fields = omit $fields "scheme" "tlsConfig" }}
      {{- end }}
      {{- include "etcd.fields" (list $ $fields) | trim | nindent 6 }}
{{- end }}
{{- with and $metrics.enabled $metrics.prometheusRule.enabled $metrics.prometheusRule }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "etcd.metadata" (dict "root" $ "namespace" .namespace "labels" .additionalLabels) | nindent 2 }}
spec:
  groups:
    - name: {{ include "etcd.fullname" $ }}
      rules: {{- include "etcd.render" (list $ .rules) | default "[]" | nindent 8 }}
{{- end }}
