{{- /* Non-empty if a value of `enabled` is true, or is `auto` and the Prometheus Operator's CRD exists. Takes a list of
the root context, the value and the CRD's kind. */ -}}
{{- define "operator.monitors" -}}
{{- if eq (toString (index . 1)) "auto" -}}
{{- $root := first . -}}
{{- $hasKind := $root.Capabilities.APIVersions.Has (printf "monitoring.coreos.com/v1/%s" (last .)) -}}
{{- /* Without the PodMonitors, rules would only report that the operator is missing. */ -}}
{{- if and $hasKind $root.Values.metrics.podMonitor.enabled -}}yes{{- end -}}
{{- else if index . 1 -}}yes{{- end -}}
{{- end -}}

{{- /* The labels that make Prometheus select an object, as JSON. Takes a list of the root context, the labels from the
values, and the selector's field in a Prometheus. kube-prometheus-stack ignores objects without its release's label.
An installation without cluster-wide permissions may not be allowed to look that up. */ -}}
{{- define "operator.selectedLabels" -}}
{{- $root := first . -}}
{{- $labels := index . 1 | default dict -}}
{{- $mayList := and $root.Values.rbac.create (not $root.Values.watchNamespace) -}}
{{- if and (not $labels) $mayList ($root.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/Prometheus") -}}
{{- $selectors := list -}}
{{- range $prometheus := (lookup "monitoring.coreos.com/v1" "Prometheus" "" "").items -}}
{{- $selectors = append $selectors (dig "spec" (last $) "matchLabels" dict $prometheus) -}}
{{- end -}}
{{- $selectors = $selectors | compact | uniq -}}
{{- if eq (len $selectors) 1 -}}{{- $labels = first $selectors -}}{{- end -}}
{{- end -}}
{{- toJson $labels -}}
{{- end -}}

{{- /* All labels of a PodMonitor or a PrometheusRule. Takes the same list as operator.selectedLabels. */ -}}
{{- define "operator.monitorLabels" -}}
{{- merge (include "operator.selectedLabels" . | fromJson) (include "operator.labels" (first .) | fromYaml) | toYaml -}}
{{- end -}}

{{- /* The operator's flags for the members' PodMonitors. */ -}}
{{- define "operator.monitorFlags" -}}
{{- if not .Values.metrics.podMonitor.enabled }}
- --pod-monitors=false
{{- end }}
{{- $labels := include "operator.selectedLabels" (list . .Values.metrics.podMonitor.labels "podMonitorSelector") }}
{{- range $key, $value := fromJson $labels }}
- --pod-monitor-labels={{ $key }}={{ $value }}
{{- end }}
{{- end -}}
