{{- define "etcd.backup.claimName" -}}
{{- $default := print (include "etcd.fullname" .) "-snapshotter" | trunc 63 | trimSuffix "-" -}}
{{- tpl (.Values.disasterRecovery.pvc.existingClaim | default $default) . -}}
{{- end -}}

{{- define "etcd.backup.serviceAccountName" -}}
{{- tpl (.Values.disasterRecovery.cronjob.serviceAccountName | default (include "etcd.serviceAccountName" .)) . -}}
{{- end -}}

{{/* Its own component keeps a backup object out of the members' Services, PDB and anti-affinity. */}}
{{- define "etcd.backup.selector" -}}
{{- set (include "etcd.selector" . | fromYaml) "app.kubernetes.io/component" "snapshotter" | toYaml -}}
{{- end -}}

{{/* Takes the arguments of etcd.metadata. */}}
{{- define "etcd.backup.metadata" -}}
{{- include "etcd.metadata" (set . "labels" (include "etcd.backup.selector" .root)) -}}
{{- end -}}

{{/* The image of quorate-backup, which only the operator's image has. Prints a map like `image`, as JSON. */}}
{{- define "etcd.backup.image" -}}
{{- $image := deepCopy .Values.disasterRecovery.image -}}
{{- $_ := set $image "repository" ($image.repository | default (print .Values.image.repository "-operator")) -}}
{{- merge $image (pick .Values.image "registry" "pullPolicy") | toJson -}}
{{- end -}}

{{/* The variables with which quorate-backup connects to the members, as a map. */}}
{{- define "etcd.backup.connection" -}}
{{- $backup := .Values.disasterRecovery -}}
{{- /* A snapshot and its hash must come from one member, so the Service won't do. */ -}}
{{- $urls := list -}}
{{- range until (max 1 .Values.replicaCount | int) -}}
{{- $urls = append $urls (include "etcd.podUrl" (list $ (print (include "etcd.fullname" $) "-" .) "client")) -}}
{{- end -}}
ETCDCTL_ENDPOINTS: {{ join "," $urls }}
{{- if include "etcd.hasPassword" . }}
ETCDCTL_USER: root
{{- end }}
{{- with .Values.auth.client }}
{{- if .secureTransport }}
ETCDCTL_CACERT: /etc/quorate/client/{{ coalesce $backup.tls.caFilename .caFilename "ca.crt" }}
{{- /* A member with a trusted CA requires client certificates. */}}
{{- if or .enableAuthentication .caFilename }}
ETCDCTL_CERT: /etc/quorate/client/{{ .certFilename }}
ETCDCTL_KEY: /etc/quorate/client/{{ .certKeyFilename }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/*
Prints the template of a pod that runs quorate-backup on the store. Takes a dict:
  root          the chart's context
  args          the command and its own flags
  env           variables, as a map
  secrets       Secrets to mount in /etc/quorate, by directory
  passwordFlag  the flag that takes the file with root's password
  dataClaim     a member's PVC to mount. The pod then has the user and the scheduling of a member.
*/}}
{{- define "etcd.backup.pod" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- $backup := $values.disasterRecovery -}}
{{- $job := $backup.cronjob -}}
{{- $dir := $job.snapshotsDir -}}
{{- $secrets := .secrets | default dict -}}

{{- /* A subdirectory, because Bitnami's chart has its snapshot files at the top. */ -}}
{{- $args := append .args (print "--store=" (tpl ($backup.store.url | default (print "file://" $dir "/quorate")) $root)) -}}
{{- range $key, $value := $backup.store.options -}}
{{- $args = append $args (print "--store-option=" $key "=" (tpl (include "etcd.string" $value) $root)) -}}
{{- end -}}
{{- with $backup.store.caSecret -}}
{{- $_ := set $secrets "store-ca" (tpl . $root) -}}
{{- $args = append $args "--store-ca-file=/etc/quorate/store-ca/ca.crt" -}}
{{- end -}}
{{- with $backup.encryption.identitySecret -}}
{{- $_ := set $secrets "identity" (tpl . $root) -}}
{{- $args = append $args "--identity-file=/etc/quorate/identity/identity" -}}
{{- end -}}
{{- if and (include "etcd.hasPassword" $root) .passwordFlag -}}
{{- $_ := set $secrets "root" (include "etcd.secretName" $root) -}}
{{- $args = append $args (print .passwordFlag "=/etc/quorate/root/" (include "etcd.secretPasswordKey" $root)) -}}
{{- end -}}

{{- $contexts := deepCopy (pick $values "podSecurityContext" "containerSecurityContext") -}}
{{- $fields := pick $job "affinity" "nodeSelector" "priorityClassName" "tolerations" -}}
{{- if .dataClaim -}}
{{- $fields = include "etcd.scheduling" $root | fromYaml -}}
{{- /* If the CronJob has another user, its group can read the backups. */ -}}
{{- with list $job.podSecurityContext.fsGroup $job.podSecurityContext.runAsGroup $job.containerSecurityContext.runAsGroup | compact -}}
{{- $_ := set $contexts.podSecurityContext "supplementalGroups" (concat . ($contexts.podSecurityContext.supplementalGroups | default list) | uniq) -}}
{{- end -}}
{{- else -}}
{{- range $name, $context := $contexts -}}
{{- range $key, $value := get $job $name | default dict -}}
{{- $_ := set $context $key $value -}}
{{- end -}}
{{- end -}}
{{- end -}}
metadata:
  labels: {{- include "etcd.merge" (list $root (include "etcd.backup.selector" $root) $job.podLabels $values.commonLabels) | nindent 4 }}
  annotations: {{- include "etcd.merge" (list $root $job.podAnnotations) | nindent 4 }}
spec:
  restartPolicy: Never
  serviceAccountName: {{ include "etcd.backup.serviceAccountName" $root | quote }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext: {{- include "etcd.securityContext" (list $root $contexts.podSecurityContext) | nindent 4 }}
  {{- include "etcd.fields" (list $root (set $fields "imagePullSecrets" (include "etcd.pullSecrets" $root | fromJsonArray))) | trim | nindent 2 }}
  {{- if and .dataClaim $values.volumePermissions.enabled }}
  initContainers: {{- include "etcd.volumePermissions" $root | nindent 4 }}
  {{- end }}
  containers:
    - name: etcd-snapshotter
      {{- include "etcd.imageFields" (list $root (include "etcd.backup.image" $root | fromJson)) | nindent 6 }}
      command: [/usr/local/bin/quorate-backup]
      args: {{- toYaml $args | nindent 8 }}
      {{- $env := include "etcd.variables" (set (.env | default dict) "TMPDIR" "/tmp") | fromJsonArray }}
      env: {{- include "etcd.overrideVariables" (list $root $env $job.extraEnvVars false) | trim | nindent 8 }}
      {{- with $backup.store.existingSecret }}
      envFrom: [{secretRef: {name: {{ tpl . $root | quote }} } }]
      {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext: {{- include "etcd.securityContext" (list $root $contexts.containerSecurityContext) | nindent 8 }}
      {{- include "etcd.fields" (list $root (pick $job "resources")) | trim | nindent 6 }}
      volumeMounts:
        - {name: empty-dir, mountPath: /tmp}
        {{- if .dataClaim }}
        - {name: data, mountPath: /bitnami/etcd}
        {{- end }}
        {{- if not $backup.store.url }}
        - {name: snapshot-volume, mountPath: {{ quote $dir }}, subPath: {{ tpl ($backup.pvc.subPath | default "") $root | quote }} }
        {{- end }}
        {{- range $name, $_ := $secrets }}
        - {name: {{ $name }}, mountPath: /etc/quorate/{{ $name }}, readOnly: true}
        {{- end }}
        {{- include "etcd.render" (list $root $job.extraVolumeMounts) | nindent 8 }}
  volumes:
    - {name: empty-dir, emptyDir: {}}
    {{- with .dataClaim }}
    - {name: data, persistentVolumeClaim: {claimName: {{ quote . }} } }
    {{- end }}
    {{- if not $backup.store.url }}
    - {name: snapshot-volume, persistentVolumeClaim: {claimName: {{ include "etcd.backup.claimName" $root | quote }} } }
    {{- end }}
    {{- range $name, $secret := $secrets }}
    - {name: {{ $name }}, secret: {secretName: {{ quote $secret }} } }
    {{- end }}
    {{- include "etcd.render" (list $root $job.extraVolumes) | nindent 4 }}
{{- end -}}

{{/* Takes (list $ PURPOSE RETRIES POD). A Job's pod template is immutable, so its hash is in the Job's name. */}}
{{- define "etcd.backup.job" -}}
{{- $name := include "etcd.jobName" (list (first .) (print (index . 1) "-" (last . | sha256sum | trunc 8))) -}}
apiVersion: batch/v1
kind: Job
metadata: {{- include "etcd.backup.metadata" (dict "root" (first .) "name" $name) | nindent 2 }}
spec:
  backoffLimit: {{ index . 2 }}
  template: {{- last . | nindent 4 }}
{{- end -}}

{{/* Identifies the store, so that the members don't rely on a listing of another one. */}}
{{- define "etcd.backup.storeId" -}}
{{- tpl (pick .Values.disasterRecovery "store" "pvc" | toYaml) . | sha256sum | trunc 16 | print "store-" -}}
{{- end -}}

{{/* The template of a pod that lists the backups, and records their number for the members. */}}
{{- define "etcd.backup.listingPod" -}}
{{- $pod := include "etcd.backup.pod" (dict "root" . "args" (list "list" "--allow-missing-store" "--report=/tmp/list.json")) | fromYaml -}}
{{- $lister := first $pod.spec.containers -}}
{{- $recorder := merge (include "etcd.imageFields" (list . .Values.image) | fromYaml) (pick $lister "resources" "securityContext" "terminationMessagePolicy") -}}
{{- $_ := set $recorder "name" "record" -}}
{{- $_ = set $recorder "command" (list "/usr/local/bin/etcd" "statefulset-job" "backups" (print "--namespace=" (include "etcd.namespace" .))
  (print "--config-map=" (include "etcd.bootstrapName" .)) (print "--store=" (include "etcd.backup.storeId" .)) "--report=/tmp/list.json") -}}
{{- $_ = set $recorder "workingDir" "/tmp" -}}
{{- $_ = set $recorder "volumeMounts" (list (dict "name" "empty-dir" "mountPath" "/tmp")) -}}
{{- $_ = set $pod.spec "initContainers" (list $lister) -}}
{{- $_ = set $pod.spec "containers" (list $recorder) -}}
{{- $_ = set $pod.spec "automountServiceAccountToken" true -}}
{{- $_ = set $pod.spec "restartPolicy" "OnFailure" -}}
{{- toYaml $pod -}}
{{- end -}}

{{/* Prints one line for each backup value that the chart can't honour. */}}
{{- define "etcd.backup.refusals" -}}
{{- $values := .Values -}}
{{- with .Values.disasterRecovery }}
{{- if .enabled }}
{{- if and $values.auth.client.secureTransport $values.auth.client.useAutoTLS }}
disasterRecovery.enabled: backups can't verify the certificates of auth.client.useAutoTLS. Use auth.client.existingSecret
{{- end }}
{{- if and .encryption.allowPlaintext .encryption.recipients }}
disasterRecovery.encryption.allowPlaintext: contradicts disasterRecovery.encryption.recipients
{{- end }}
{{- if .cronjob.command }}
disasterRecovery.cronjob.command: not supported; the image has no shell and no scripts
{{- end }}
{{- if and (ne (.cronjob.resourcesPreset | default "none") "none") (not .cronjob.resources) }}
disasterRecovery.cronjob.resourcesPreset: not supported; set disasterRecovery.cronjob.resources
{{- end }}
{{- if not (regexMatch "^[1-9][0-9]*$" (include "etcd.string" .cronjob.snapshotHistoryLimit)) }}
disasterRecovery.cronjob.snapshotHistoryLimit: must be a whole number, and at least 1
{{- end }}
{{- if not (regexMatch "^([0-9]+[smhdw])*$" (toString (.cronjob.keepFor | default ""))) }}
disasterRecovery.cronjob.keepFor: must be a time such as 7d or 1h30m
{{- end }}
{{- end }}
{{- if or .enabled .restore.id }}
{{- if or .image.registry .image.repository }}
{{- include "etcd.refuseRegistry" (list $ "disasterRecovery.image" (include "etcd.backup.image" $ | fromJson)) }}
{{- end }}
{{- include "etcd.refuseNumber" (list "disasterRecovery.image.tag" .image.tag) }}
{{- include "etcd.refuseNumber" (list "disasterRecovery.restore.id" .restore.id) }}
{{- range $key, $value := .store.options }}
{{- include "etcd.refuseNumber" (list (print "disasterRecovery.store.options." $key) $value) }}
{{- end }}
{{- if and .store.url (not (regexMatch "^(s3|gs|az)://." (tpl .store.url $))) }}
disasterRecovery.store.url: must begin with s3://, gs:// or az://. Leave it empty to use a PVC
{{- end }}
{{- end }}
{{- if and .restore.id (or (int $values.replicaCount) (not $values.persistence.enabled)) }}
disasterRecovery.restore.id: needs persistence and replicaCount=0. After the restore, clear it with --set disasterRecovery.restore.id=
{{- end }}
{{- end }}
{{- end -}}
