{{- include "leaderlease.complete" . }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "leaderlease.fullname" $ }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "leaderlease.labelsWith" (dict "root" $ "more" .labels) | nindent 4 }}
spec:
  {{- $rules := $.Files.Get "files/rules.yaml" }}
  {{- /* "docs/runbooks" was the default of 0.1.0, which --reuse-values keeps. It is not a valid URL. */}}
  {{- if has .runbookURL (list "" "docs/runbooks") }}
  {{- $rules = regexReplaceAll "\n *runbook_url: .*" $rules "" }}
  {{- end }}
  {{- $spec := replace "RUNBOOKS" (trimSuffix "/" .runbookURL) $rules | fromYaml }}
  {{- /* An AlertmanagerConfig routes only the alerts of its own namespace, so every alert needs one. */}}
  {{- range $group := $spec.groups }}
  {{- range $rule := $group.rules }}
  {{- if $rule.alert }}
  {{- $_ := set $rule "expr" (printf "label_replace(\n%s,\n\"namespace\", %q, \"namespace\", \"\")" (trim $rule.expr) $.Release.Namespace) }}
  {{- end }}
  {{- end }}
  {{- end }}
  {{- toYaml $spec | nindent 2 }}
{{- end }}
{{- end }}
