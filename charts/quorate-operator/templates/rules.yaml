{{- if include "operator.monitors" (list . .Values.metrics.rules.enabled "PrometheusRule") }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "operator.monitorLabels" (list . .Values.metrics.rules.labels "ruleSelector") | nindent 4 }}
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
        - alert: QuorateClusterNotReady
          expr: max by (namespace, cluster) (quorate_operator_condition{kind="EtcdCluster",cluster!~"rehearsal-.*",condition="Ready",status!="True",reason!~"Migrating|AuthPending|Paused"})
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.cluster }} doesn't match its spec" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quorateclusternotready") | nindent 12 }}
        - alert: QuorateQuorumOnOneNode
          expr: max by (namespace, cluster) (quorate_operator_condition{kind="EtcdCluster",cluster!~"rehearsal-.*",condition="QuorumHealthy",reason="QuorumOnOneNode"})
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.cluster }} loses its quorum if one node fails" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratequorumononenode") | nindent 12 }}
        - alert: QuorateDatabaseFull
          expr: max by (namespace, cluster) (quorate_operator_condition{kind="EtcdCluster",cluster!~"rehearsal-.*",reason="NoSpace"} or label_replace(etcd_debugging_server_alarms{quorate_io_cluster!="",alarm_type="NOSPACE"} == 1, "cluster", "$1", "quorate_io_cluster", "(.+)"))
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.cluster }} is out of space" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratedatabasefull") | nindent 12 }}
        - alert: QuorateDataCorrupt
          expr: max by (namespace, cluster) (quorate_operator_condition{kind="EtcdCluster",cluster!~"rehearsal-.*",condition="DataIntact",status="False"} or time() - quorate_operator_cluster_last_incident_timestamp_seconds{cluster!~"rehearsal-.*",incident="corruption"} < 3600)
          labels: {severity: critical}
          annotations:
            summary: "{{ "A member of {{ $labels.namespace }}/{{ $labels.cluster }} has had corrupt data" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratedatacorrupt") | nindent 12 }}
        - alert: QuorateMemberReplaced
          expr: max by (namespace, cluster, member) (time() - quorate_operator_cluster_last_incident_timestamp_seconds{cluster!~"rehearsal-.*",incident="replacement"} < 3600)
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.member }} of {{ $labels.namespace }}/{{ $labels.cluster }} was replaced" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratememberreplaced") | nindent 12 }}
        - alert: QuorateMemberOutOfMemory
          expr: max by (namespace, cluster, member) (time() - quorate_operator_cluster_last_incident_timestamp_seconds{cluster!~"rehearsal-.*",incident="oom_kill"} < 3600)
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.member }} of {{ $labels.namespace }}/{{ $labels.cluster }} was killed for lack of memory" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratememberoutofmemory") | nindent 12 }}
        - alert: QuorateCertificateExpiring
          expr: min by (namespace, cluster, secret) (quorate_operator_cluster_certificate_expiry_timestamp_seconds) - time() < {{ int (.Values.metrics.rules.certificateExpirySeconds | default 1209600) }}
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: "{{ "The certificate in {{ $labels.namespace }}/{{ $labels.secret }} expires soon, or has expired" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratecertificateexpiring") | nindent 12 }}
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
        - alert: QuorateClusterNotRestorable
          expr: max by (namespace, cluster) (quorate_operator_condition{kind="EtcdBackupSchedule",condition="AutoRestorable",status="False"})
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: "{{ "After a disaster, {{ $labels.namespace }}/{{ $labels.cluster }} wouldn't restore its backups" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quorateclusternotrestorable") | nindent 12 }}
        - alert: QuorateClusterHasNoBackups
          expr: max by (namespace, cluster) (quorate_operator_cluster_wanted_members{cluster!~"rehearsal-.*"}) > 0 unless on (namespace, cluster) quorate_operator_condition{kind="EtcdBackupSchedule"}
          for: 24h
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.cluster }} has no backup schedule" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quorateclusterhasnobackups") | nindent 12 }}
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
        - alert: QuorateDatabaseNearlyFull
          expr: label_replace(max by (namespace, quorate_io_cluster) (etcd_mvcc_db_total_size_in_use_in_bytes{quorate_io_cluster!=""} / (etcd_server_quota_backend_bytes > 0)) > 0.92, "cluster", "$1", "quorate_io_cluster", "(.+)")
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "{{ "The data of {{ $labels.namespace }}/{{ $labels.cluster }} is near its quota" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratedatabasenearlyfull") | nindent 12 }}
        - alert: QuorateQuotaNearlyFull
          expr: label_replace(max by (namespace, quorate_io_cluster, subject, maximum) (quorate_quota_usage / (quorate_quota_maximum > 0)) > 0.9, "cluster", "$1", "quorate_io_cluster", "(.+)")
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ "The rule {{ $labels.subject }} in {{ $labels.namespace }}/{{ $labels.cluster }} is near its {{ $labels.maximum }}" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoratequotanearlyfull") | nindent 12 }}
        - alert: QuorateRuleRefuses
          expr: label_replace(sum by (namespace, quorate_io_cluster, subject, maximum) (rate(quorate_rule_refusals_total[5m])) > 0, "cluster", "$1", "quorate_io_cluster", "(.+)")
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.cluster }} refuses requests because the rule {{ $labels.subject }} has reached its {{ $labels.maximum }}" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quoraterulerefuses") | nindent 12 }}
        - alert: QuorateAuditStalled
          expr: label_replace(max by (namespace, quorate_io_cluster, pod) (quorate_audit_stalled) == 1, "cluster", "$1", "quorate_io_cluster", "(.+)")
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ "{{ $labels.namespace }}/{{ $labels.pod }} can't write its audit log" }}"
            {{- include "operator.runbook" (list . "docs/operator/runbooks.md#quorateauditstalled") | nindent 12 }}
{{- end }}
