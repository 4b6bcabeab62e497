{{- if include "operator.clusterScoped" (list . (ternary .Values.admissionPolicy "auto" (hasKey .Values "admissionPolicy"))) }}
{{- $name := printf "%s.%s" (include "operator.name" .) .Release.Namespace }}
# A foreground deletion stops the pods before the operator can remove their members, and the old members may need their
# votes. A CRD's validation rules don't run for deletions.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [quorate.io], apiVersions: ["*"], resources: [etcdclusters], operations: [DELETE]}
    {{- with .Values.watchNamespace }}
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote . }}}
    {{- end }}
  matchConditions:
    - name: joining
      expression: "'quorate.io/leave-cluster' in oldObject.metadata.?finalizers.orValue([])"
  validations:
    - expression: >-
        request.options.?propagationPolicy
        .orValue('foregroundDeletion' in oldObject.metadata.finalizers ? 'Foreground' : '') != 'Foreground'
      message: >-
        the members of this EtcdCluster have joined another cluster, and a foreground deletion would stop them before
        they have left it. Use kubectl delete, or the propagation policy Background
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
