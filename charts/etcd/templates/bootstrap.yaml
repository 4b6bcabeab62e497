{{- /*
Tells pod 0 where to look for earlier data before it creates a cluster. The members and the Job that lists the backups
add their findings as annotations. server/src/node/statefulset/earlier_data.rs has the rules.
*/}}
{{- with include "etcd.bootstrapName" . }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "etcd.metadata" (dict "root" $ "name" .) | nindent 2 }}
data:
  memberClaims: {{ include "etcd.memberClaims" $ }}
  {{- if $.Values.disasterRecovery.enabled }}
  store: {{ include "etcd.backup.storeId" $ }}
  {{- else }}
  backupClaim: {{ include "etcd.backup.claimName" $ | quote }}
  {{- end }}
{{- end }}
