{{- $policy := .Values.networkPolicy }}
{{- if $policy.enabled }}
{{- $members := dict "matchLabels" (include "etcd.selector" . | fromYaml) | toJson }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "etcd.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector: {{ $members }}
  policyTypes: [Ingress, Egress]
  {{- /* No selector matches the Kubernetes API server. */}}
  egress: [{}]
  ingress:
    {{- /* The root password doesn't protect the peer port. */}}
    - ports: [{port: {{ .Values.containerPorts.peer }}}]
      from: [{podSelector: {{ $members }}}]
    - ports: [{port: {{ .Values.containerPorts.client }}}]
      {{- if not $policy.allowExternal }}
      from:
        - podSelector: {{ $members }}
        - podSelector:
            matchLabels:
              {{ include "etcd.fullname" . }}-client: "true"
        {{- if .Values.disasterRecovery.enabled }}
        - podSelector: {matchLabels: {{ include "etcd.backup.selector" . | fromYaml | toJson }}}
        {{- end }}
        {{- with $policy.ingressNSMatchLabels }}
        - namespaceSelector: {matchLabels: {{ include "etcd.merge" (list $ .) | fromYaml | toJson }}}
          podSelector: {matchLabels: {{ include "etcd.merge" (list $ $policy.ingressNSPodMatchLabels) | fromYaml | toJson }}}
        {{- end }}
      {{- end }}
    {{- if .Values.metrics.enabled }}
    - ports: [{port: {{ get .Values.containerPorts (include "etcd.scrapePort" .) }}}]
    {{- end }}
    {{- include "etcd.render" (list . $policy.extraIngress) | nindent 4 }}
{{- end }}
