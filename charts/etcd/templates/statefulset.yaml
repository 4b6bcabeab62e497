{{- $name := include "etcd.fullname" . }}
{{- $namespace := include "etcd.namespace" . }}
{{- $live := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- with print (include "etcd.refusals" .) (include "etcd.backup.refusals" .) (include "etcd.renamedValues" .) }}
{{- fail (print "the etcd chart can't honour these values (see docs/migrate/bitnami.md):" .) }}
{{- end }}
{{- $secrets := include "etcd.secretVolumes" . | fromYaml }}

{{- $selector := include "etcd.selector" . }}
{{- with $live }}
{{- include "etcd.refuseUnsafeTakeover" (list $ .) }}
{{- include "etcd.refusePeerChange" (list $ .) }}
{{- /* A selector is immutable, and Bitnami's has no component label before chart 9. */}}
{{- $selector = toYaml .spec.selector.matchLabels }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "etcd.metadata" (dict "root" .) | nindent 2 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "etcd.headlessName" . }}
  podManagementPolicy: Parallel
  updateStrategy: {{- include "etcd.render" (list . .Values.updateStrategy) | nindent 4 }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "etcd.merge" (list . (include "etcd.selector" .) .Values.podLabels .Values.commonLabels) | nindent 8 }}
      {{- $scrape := and .Values.metrics.enabled .Values.metrics.podAnnotations }}
      annotations: {{- include "etcd.merge" (list . .Values.podAnnotations $scrape) | nindent 8 }}
    spec:
      serviceAccountName: {{ include "etcd.serviceAccountName" . | quote }}
      automountServiceAccountToken: {{ .Values.automountServiceAccountToken }}
      {{- /* A Service named etcd would inject ETCD_* variables. */}}
      enableServiceLinks: false
      securityContext: {{- include "etcd.securityContext" (list . .Values.podSecurityContext) | nindent 8 }}
      {{- $fields := pick .Values "shareProcessNamespace" "terminationGracePeriodSeconds" "topologySpreadConstraints" }}
      {{- $fields = merge $fields (include "etcd.scheduling" . | fromYaml) }}
      {{- include "etcd.fields" (list . (set $fields "imagePullSecrets" (include "etcd.pullSecrets" . | fromJsonArray))) | trim | nindent 6 }}
      {{- if or .Values.initContainers .Values.volumePermissions.enabled }}
      initContainers:
        {{- include "etcd.render" (list . .Values.initContainers) | nindent 8 }}
        {{- if .Values.volumePermissions.enabled }}
        {{- include "etcd.volumePermissions" . | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        - name: etcd
          {{- include "etcd.imageFields" (list . .Values.image) | nindent 10 }}
          command:
            - /usr/local/bin/etcd
            - statefulset
            - {{ quote $name }}
            - --namespace={{ $namespace }}
            - --peer-url-pattern={{ include "etcd.podUrl" (list . (print $name "-{ordinal}") "peer") }}
            {{- if include "etcd.hasPassword" . }}
            - --root-password-file=/opt/bitnami/etcd/secrets/{{ include "etcd.secretPasswordKey" . }}
            {{- end }}
            {{- range $key, $value := include "etcd.recovery" . | fromYaml }}
            - --recovery-{{ $key }}={{ $value }}
            {{- end }}
          workingDir: /tmp
          {{- $env := list
            (dict "name" "MY_POD_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.name")))
            (dict "name" "MY_POD_IP" "valueFrom" (dict "fieldRef" (dict "fieldPath" "status.podIP"))) }}
          {{- $env = concat $env (include "etcd.variables" (include "etcd.environment" . | fromYaml) | fromJsonArray) }}
          env: {{- include "etcd.overrideVariables" (list . $env .Values.extraEnvVars (include "etcd.repeatsVariables" (list . $live))) | trim | nindent 12 }}
          {{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret }}
          envFrom:
            {{- with .Values.extraEnvVarsCM }}
            - configMapRef: {name: {{ tpl . $ | quote }}}
            {{- end }}
            {{- with .Values.extraEnvVarsSecret }}
            - secretRef: {name: {{ tpl . $ | quote }}}
            {{- end }}
          {{- end }}
          ports:
            {{- range list "client" "peer" "metrics" }}
            - {name: {{ . }}, containerPort: {{ get $.Values.containerPorts . }}, protocol: TCP}
            {{- end }}
          securityContext: {{- include "etcd.securityContext" (list . .Values.containerSecurityContext) | nindent 12 }}
          {{- $fields = dict "resources" .Values.resources "lifecycle" .Values.lifecycleHooks }}
          {{- range $kind, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{- $timing := get $.Values $kind }}
          {{- $probe := set (omit $timing "enabled") "httpGet" (dict "path" $path "port" "metrics") }}
          {{- $fields = set $fields $kind (get $.Values (print "custom" (title $kind)) | default (and $timing.enabled $probe)) }}
          {{- end }}
          {{- include "etcd.fields" (list . $fields) | trim | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /bitnami/etcd}
            - {name: empty-dir, mountPath: /tmp}
            - {name: kubernetes-api, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            {{- range $volume, $source := $secrets }}
            - {name: {{ $volume }}, mountPath: /opt/bitnami/etcd/{{ $source.dir }}, readOnly: true}
            {{- end }}
            {{- include "etcd.render" (list . .Values.extraVolumeMounts) | nindent 12 }}
        {{- include "etcd.render" (list . .Values.sidecars) | nindent 8 }}
      volumes:
        - {name: empty-dir, emptyDir: {}}
        - name: kubernetes-api
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
        {{- range $volume, $source := $secrets }}
        - {name: {{ $volume }}, secret: {secretName: {{ quote $source.secret }}}}
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- include "etcd.render" (list . .Values.extraVolumes) | nindent 8 }}
  {{- if .Values.persistence.enabled }}
  {{- if .Values.persistentVolumeClaimRetentionPolicy.enabled }}
  {{- /* Kubernetes would also delete the PVCs of members that were only stopped, or that the leader couldn't remove. */}}
  {{- $policy := set (omit .Values.persistentVolumeClaimRetentionPolicy "enabled") "whenScaled" "Retain" }}
  persistentVolumeClaimRetentionPolicy: {{- toYaml $policy | nindent 4 }}
  {{- end }}
  {{- /* Immutable, so the same values must give the same fields as in Bitnami's chart. */}}
  volumeClaimTemplates:
    {{- with .Values.persistence }}
    - metadata:
        name: data
        {{- include "etcd.fields" (list $ (pick . "annotations" "labels")) | trim | nindent 8 }}
      spec: {{- include "etcd.dataClaimSpec" $ | nindent 8 }}
    {{- end }}
    {{- include "etcd.render" (list . .Values.extraVolumeClaimTemplates) | nindent 4 }}
  {{- end }}
