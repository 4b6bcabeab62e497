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
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} has no quorum"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quorateclusterunavailable") | nindent 12 }}
        - alert: QuorateMembersMissing
          expr: max by (namespace, cluster) (quorate_operator_cluster_ready_members{cluster!~"rehearsal-.*"}) < max by (namespace, cluster) (quorate_operator_cluster_wanted_members)
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} has fewer ready members than desired"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratemembersmissing") | nindent 12 }}
        - alert: QuorateUpdateFailed
          expr: max by (namespace, cluster) (quorate_operator_cluster_update_failed) == 1
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "Failed update of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} blocks other clusters"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quorateupdatefailed") | nindent 12 }}
        - alert: QuorateNobodyLeads
          expr: absent(quorate_operator_leads == 1)
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "The operator has no leader, so clusters aren't reconciled"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratenobodyleads") | nindent 12 }}
        - alert: QuorateOperatorNotReady
          expr: quorate_operator_leads == 1 and quorate_operator_ready == 0
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "The operator's API server watches are failing"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quorateoperatornotready") | nindent 12 }}
        - alert: QuorateResourceUndecodable
          expr: max(quorate_operator_undecodable_objects) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "The operator can't decode a resource and skips it"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quorateresourceundecodable") | nindent 12 }}
        - alert: QuorateOperatorFails
          expr: sum(rate(quorate_operator_reconciles_total{result="error"}[10m])) > 0.1 * sum(rate(quorate_operator_reconciles_total[10m]))
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "More than 10% of the operator's reconciles are failing"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quorateoperatorfails") | nindent 12 }}
    - name: quorate-backups
      rules:
        - alert: QuorateBackupOverdue
          expr: time() - max by (namespace, cluster, schedule) (quorate_operator_backup_deadline_timestamp_seconds) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "The newest restorable state of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} is older than {{ "{{ $labels.schedule }}" }} promises"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratebackupoverdue") | nindent 12 }}
        - alert: QuorateBackupTooOld
          expr: time() - max by (namespace, cluster, schedule) (quorate_operator_backup_last_success_timestamp_seconds) > {{ int .Values.metrics.rules.backupAgeSeconds }}
          labels: {severity: critical}
          annotations:
            summary: "The last successful backup of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} is too old"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratebackuptooold") | nindent 12 }}
        - alert: QuorateBackupsFail
          expr: max by (namespace, cluster, schedule) (quorate_operator_backup_consecutive_failures) >= 2
          labels: {severity: warning}
          annotations:
            summary: "Consecutive backups of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} failed"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratebackupsfail") | nindent 12 }}
        - alert: QuorateBackupGap
          expr: max by (namespace, cluster, schedule) (quorate_operator_backup_gap) == 1
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "The PITR history of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} has a gap"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratebackupgap") | nindent 12 }}
        - alert: QuorateRehearsalFailed
          expr: max by (namespace, cluster, schedule) (quorate_operator_backup_rehearsal_failed) == 1
          labels: {severity: critical}
          annotations:
            summary: "The last restore drill of {{ "{{ $labels.namespace }}/{{ $labels.cluster }}" }} failed"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoraterehearsalfailed") | nindent 12 }}
    - name: quorate-members
      rules:
        - alert: QuorateQuotaNearlyFull
          expr: label_replace(max by (namespace, quorate_io_cluster, subject, maximum) (quorate_quota_usage / (quorate_quota_maximum > 0)) > 0.9, "cluster", "$1", "quorate_io_cluster", "(.+)")
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ "The quota for '{{ $labels.subject }}' in {{ $labels.namespace }}/{{ $labels.cluster }} is near its {{ $labels.maximum }}" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratequotanearlyfull") | nindent 12 }}
        - alert: QuorateRuleRefuses
          expr: label_replace(sum by (namespace, quorate_io_cluster, subject, maximum) (rate(quorate_rule_refusals_total[5m])) > 0, "cluster", "$1", "quorate_io_cluster", "(.+)")
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.cluster }} refuses requests because '{{ $labels.subject }}' has reached its {{ $labels.maximum }}" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoraterulerefuses") | nindent 12 }}
        - alert: QuorateAuditStalled
          expr: label_replace(max by (namespace, quorate_io_cluster, pod) (quorate_audit_stalled) == 1, "cluster", "$1", "quorate_io_cluster", "(.+)")
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.pod }} can't write its audit log" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quorateauditstalled") | nindent 12 }}
{{- end }}
