{{- if .Values.networkPolicy.enabled }}
{{- $members := dict "quorate.io/cluster" (include "cluster.name" .) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "cluster.name" . | toYaml }}
  namespace: {{ toYaml .Release.Namespace }}
  labels: {{- include "cluster.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $members | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Peer traffic.
    - from:
        - podSelector:
            matchLabels: {{- toYaml $members | nindent 14 }}
        {{- with .Values.networkPolicy.peers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {port: 2379, protocol: TCP}
        - {port: 2380, protocol: TCP}
    # Clients, the operator, and the pods that it creates for backups, recording and migrations.
    - from:
        {{- with .Values.networkPolicy.clientLabels }}
        - podSelector:
            matchLabels: {{- toYaml . | nindent 14 }}
        {{- end }}
        - podSelector:
            matchLabels: {app.kubernetes.io/managed-by: quorate-operator, app.kubernetes.io/name: quorate-backup}
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: {{ toYaml .Values.networkPolicy.operatorNamespace }}}
          podSelector:
            matchLabels: {app.kubernetes.io/name: quorate-operator}
        {{- with .Values.networkPolicy.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {port: 2379, protocol: TCP}
    # The operator probes the peer port to check which CAs a member trusts.
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: {{ toYaml .Values.networkPolicy.operatorNamespace }}}
          podSelector:
            matchLabels: {app.kubernetes.io/name: quorate-operator}
      ports:
        - {port: 2380, protocol: TCP}
    # Metrics and probes reveal no data.
    - ports:
        - {port: 2381, protocol: TCP}
{{- end }}
