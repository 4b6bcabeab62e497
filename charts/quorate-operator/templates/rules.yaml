{{- if .Values.metrics.rules.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "operator.labels" . | nindent 4 }}
    {{- with .Values.metrics.rules.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    - name: quorate-clusters
      rules:
        - alert: QuorateClusterUnavailable
          expr: min by (namespace, cluster) (quorate_operator_cluster_available{cluster!~"rehearsal-.*"}) == 0 and max by (namespace, cluster) (quorate_operator_cluster_wanted_members) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "No quorum of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} serves"
            {{- include "operator.runbook" (list . "docs/operator/failure-modes.md#the-quorum-is-lost") | nindent 12 }}
        - alert: QuorateMembersMissing
          expr: max by (namespace, cluster) (quorate_operator_cluster_ready_members{cluster!~"rehearsal-.*"}) < max by (namespace, cluster) (quorate_operator_cluster_wanted_members)
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} has fewer members than spec.replicas asks for"
            {{- include "operator.runbook" (list . "docs/operator/failure-modes.md#a-member-is-missing") | nindent 12 }}
        - alert: QuorateUpdateFailed
          expr: max by (namespace, cluster) (quorate_operator_cluster_update_failed) == 1
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "The update of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} has failed, and all other clusters wait"
            {{- include "operator.runbook" (list . "docs/operator/upgrades.md#an-update-has-failed") | nindent 12 }}
        - alert: QuorateNobodyLeads
          expr: absent(quorate_operator_leads == 1)
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "No replica of the operator is active, and no cluster is repaired"
            {{- include "operator.runbook" (list . "docs/operator/failure-modes.md#the-operator-or-the-api-server-is-gone") | nindent 12 }}
        - alert: QuorateOperatorNotReady
          expr: quorate_operator_leads == 1 and quorate_operator_ready == 0
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "The active replica of the operator can't watch its objects"
            {{- include "operator.runbook" (list . "docs/operator/failure-modes.md#the-operator-or-the-api-server-is-gone") | nindent 12 }}
        - alert: QuorateResourceUndecodable
          expr: max(quorate_operator_undecodable_objects) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "The operator ignores a resource that it can't decode"
            {{- include "operator.runbook" (list . "docs/operator/failure-modes.md#a-resource-cant-be-decoded") | nindent 12 }}
        - alert: QuorateOperatorFails
          expr: sum(rate(quorate_operator_reconciles_total{result="error"}[10m])) > 0.1 * sum(rate(quorate_operator_reconciles_total[10m]))
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "More than a tenth of the operator's reconciles fail"
            {{- include "operator.runbook" (list . "docs/operator/conditions.md#reasons") | nindent 12 }}
    - name: quorate-backups
      rules:
        - alert: QuorateBackupTooOld
          expr: time() - max by (namespace, cluster, schedule) (quorate_operator_backup_last_success_timestamp_seconds) > {{ int .Values.metrics.rules.backupAgeSeconds }}
          labels: {severity: critical}
          annotations:
            summary: "The last good backup of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} is too old"
            {{- include "operator.runbook" (list . "docs/operator/backups.md#a-backup-failed") | nindent 12 }}
        - alert: QuorateBackupsFail
          expr: max by (namespace, cluster, schedule) (quorate_operator_backup_consecutive_failures) >= 2
          labels: {severity: warning}
          annotations:
            summary: "Backups of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} fail one after the other"
            {{- include "operator.runbook" (list . "docs/operator/backups.md#a-backup-failed") | nindent 12 }}
        - alert: QuorateBackupGap
          expr: max by (namespace, cluster, schedule) (quorate_operator_backup_gap) == 1
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "Changes of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} were not recorded, and no backup has them"
            {{- include "operator.runbook" (list . "docs/operator/backups.md#a-backup-failed") | nindent 12 }}
        - alert: QuorateRehearsalFailed
          expr: max by (namespace, cluster, schedule) (quorate_operator_backup_rehearsal_failed) == 1
          labels: {severity: critical}
          annotations:
            summary: "The last rehearsal of a backup of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} failed"
            {{- include "operator.runbook" (list . "docs/operator/backups.md#a-backup-failed") | nindent 12 }}
{{- end }}
