{{- /*
Root's password and the JWT key. A template can't generate them, because `helm template` and Argo CD can't read the
result of the last render. So a Job creates each Secret once, and it isn't part of the release.
*/}}
{{- $namespace := include "etcd.namespace" . }}
{{- $secrets := list }}
{{- with .Values.auth.rbac }}
{{- if and (include "etcd.hasPassword" $) (not .existingSecret) }}
{{- $given := kindIs "string" .rootPassword | ternary .rootPassword (toJson .rootPassword | trimSuffix "null") }}
{{- $secrets = append $secrets (dict "flag" "password" "name" (include "etcd.fullname" $) "key" "etcd-root-password" "given" $given) }}
{{- end }}
{{- end }}
{{- with .Values.auth.token.privateKey }}
{{- if and (include "etcd.token.secretName" $) (not .existingSecret) }}
{{- $secrets = append $secrets (dict "flag" "signing-key" "name" (include "etcd.token.secretName" $) "key" .filename) }}
{{- end }}
{{- end }}

{{- /* The PVCs outlive the release, and their clients know the password. */}}
{{- $keep := include "etcd.keep" . }}
{{- $flags := list }}
{{- $names := list }}
{{- range $secrets }}
{{- $live := lookup "v1" "Secret" $namespace .name }}
{{- $data := $live.data | default dict }}
{{- if .given }}
{{- $_ := set $data .key (b64enc .given) }}
{{- end }}
{{- /* A Secret that a chart has rendered stays in the release. Otherwise Helm may delete it, or refuse a rollback. */}}
{{- $isKept := dig "metadata" "annotations" "helm.sh/resource-policy" "" $live }}
{{- if or .given (dig "metadata" "labels" "helm.sh/chart" "" $live) (and $live (not $isKept)) }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "etcd.metadata" (dict "root" $ "name" .name "annotations" $keep) | nindent 2 }}
type: Opaque
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- if not (hasKey $data .key) }}
{{- $flags = append $flags (printf "--%s=%s/%s" .flag .name .key) }}
{{- $names = append $names .name }}
{{- end }}
{{- end }}

{{- if $flags }}
{{- /* With Helm's annotations, a later rootPassword can take the Secret over. Argo CD must neither prune nor await it. */}}
{{- $owner := dict "meta.helm.sh/release-name" .Release.Name "meta.helm.sh/release-namespace" .Release.Namespace "argocd.argoproj.io/compare-options" "IgnoreExtraneous" }}
{{- $secret := include "etcd.metadata" (dict "root" . "annotations" (include "etcd.merge" (list . $keep $owner))) | fromYaml }}
{{- $command := list "/usr/local/bin/etcd" "statefulset-job" "secrets" (print "--namespace=" $namespace)
  (print "--labels=" (toJson (omit $secret.labels "helm.sh/chart"))) (print "--annotations=" (toJson $secret.annotations)) }}
{{- $name := include "etcd.jobName" (list . "secrets") }}
{{- $labels := set (include "etcd.selector" . | fromYaml) "app.kubernetes.io/component" "secrets" }}
{{- /* Argo CD runs the Job first, so that it protects the Secrets of an earlier chart before they are pruned. */}}
{{- $wave := get (include "etcd.merge" (list . .Values.commonAnnotations) | fromYaml) "argocd.argoproj.io/sync-wave" }}
{{- $metadata := dict "root" . "name" $name "labels" $labels "annotations" (dict "argocd.argoproj.io/sync-wave" (sub (atoi $wave) 1 | toString)) }}
{{- $pod := include "etcd.secretsPod" (dict "root" . "account" $name "labels" $labels "command" (concat $command $flags)) }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "etcd.metadata" $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "etcd.metadata" $metadata | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ toJson $names }}
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "etcd.metadata" $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $name }}}
subjects: [{kind: ServiceAccount, name: {{ quote $name }}, namespace: {{ quote $namespace }}}]
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "etcd.metadata" $metadata | nindent 2 }}
spec:
  podSelector: {matchLabels: {{ toJson $labels }}}
  policyTypes: [Egress]
  {{- /* For namespaces that deny egress by default. No selector matches the Kubernetes API server. */}}
  egress: [{}]
{{- end }}
---
apiVersion: batch/v1
kind: Job
{{- /* The pod template is immutable. With the revision, each upgrade that finds a Secret missing runs another Job. */}}
metadata: {{- include "etcd.metadata" (set $metadata "name" (print $name "-" (print $pod .Release.Revision | sha256sum | trunc 8))) | nindent 2 }}
spec:
  backoffLimit: 1000000
  template: {{- $pod | nindent 4 }}
{{- end }}
