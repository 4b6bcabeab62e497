{{- $service := .Values.service }}
{{- $ports := list "client" "peer" (ternary "metrics" "client" .Values.metrics.useSeparateEndpoint) | uniq }}
apiVersion: v1
kind: Service
metadata: {{- include "etcd.metadata" (dict "root" . "name" (include "etcd.headlessName" .) "annotations" $service.headless.annotations) | nindent 2 }}
spec:
  type: ClusterIP
  clusterIP: None
  {{- /* Joining and terminating pods need their DNS records. */}}
  publishNotReadyAddresses: true
  selector: {{- include "etcd.selector" . | nindent 4 }}
  ports:
    {{- range $ports }}
    - {name: {{ . }}, port: {{ get $.Values.containerPorts . }}, targetPort: {{ . }}}
    {{- end }}
{{- if $service.enabled }}
{{- $isExternal := ne $service.type "ClusterIP" }}
---
apiVersion: v1
kind: Service
metadata: {{- include "etcd.metadata" (dict "root" . "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type }}
  {{- include "etcd.fields" (list . (pick $service "clusterIP" "externalIPs" "sessionAffinity" "sessionAffinityConfig")) | trim | nindent 2 }}
  {{- if $isExternal }}
  externalTrafficPolicy: {{ $service.externalTrafficPolicy }}
  {{- end }}
  {{- if eq $service.type "LoadBalancer" }}
  {{- include "etcd.fields" (list . (pick $service "loadBalancerIP" "loadBalancerClass" "loadBalancerSourceRanges")) | trim | nindent 2 }}
  {{- end }}
  selector: {{- include "etcd.selector" . | nindent 4 }}
  ports:
    {{- range $ports }}
    - name: {{ . }}
      port: {{ get $service.ports . }}
      targetPort: {{ . }}
      {{- /* Older values have nodePorts.clientPort and nodePorts.peerPort. */}}
      {{- with and $isExternal (or (get $service.nodePorts .) (get $service.nodePorts (print . "Port"))) }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
    {{- include "etcd.render" (list . $service.extraPorts) | nindent 4 }}
{{- end }}
