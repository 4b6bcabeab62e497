apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {{- include "operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "operator.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "operator.serviceAccount" . }}
      {{- with concat (.Values.imagePullSecrets | default list) (.Values.registry.pullSecrets | default list) }}
      imagePullSecrets:
        {{- range uniq . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- if not (include "operator.assignsIds" .) }}
        runAsUser: 65532
        runAsGroup: 65532
        {{- end }}
        seccompProfile: {type: RuntimeDefault}
      terminationGracePeriodSeconds: 30
      containers:
        - name: operator
          image: {{ include "operator.image" . }}
          imagePullPolicy: {{ include "operator.pullPolicy" . }}
          args:
            - run
            - --listen-address=0.0.0.0:{{ .Values.metrics.port }}
            - --lease-namespace=$(POD_NAMESPACE)
            - --worker-image={{ include "operator.image" . }}
            {{- with .Values.registry.mirror }}
            - --registry={{ . }}
            {{- end }}
            {{- with .Values.registry.pullSecrets }}
            - --pull-secrets={{ join "," . }}
            {{- end }}
            {{- with .Values.proxy.https }}
            - --https-proxy={{ . }}
            {{- end }}
            {{- with .Values.proxy.http }}
            - --http-proxy={{ . }}
            {{- end }}
            {{- with .Values.proxy.exceptions }}
            - {{ printf "--no-proxy=%s" . | quote }}
            {{- end }}
            {{- with .Values.log.level }}
            - --log-level={{ . }}
            {{- end }}
            {{- with .Values.log.format }}
            - --log-format={{ . }}
            {{- end }}
            {{- with .Values.updates }}
            - --updates-at-once={{ int .atOnce }}
            {{- end }}
            {{- with toString .Values.platformAssignsIds }}
            {{- if has . (list "true" "false") }}
            - --platform-assigns-ids={{ . }}
            {{- end }}
            {{- end }}
            {{- with include "operator.monitorFlags" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- with .Values.watchNamespace }}
            - --namespace={{ . }}
            {{- end }}
            {{- with .Values.memberImage }}
            - --image={{ . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: metrics, containerPort: {{ .Values.metrics.port }}}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      {{- if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "operator.selector" . | nindent 20 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
