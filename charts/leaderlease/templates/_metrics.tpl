{{/* Not empty if the chart's NetworkPolicy keeps some pods away from the HTTP port of the nodes. */}}
{{- define "leaderlease.restrictsMetrics" -}}
{{- $isOpen := or (not .Values.networkPolicy.enabled) (include "leaderlease.admitsEverybody" .Values.networkPolicy.metricsFrom) -}}
{{- range $rule := .Values.node.extraIngress -}}
  {{- if include "leaderlease.admitsEverybody" $rule.from -}}
    {{- /* A rule without ports, and a port without a number, mean all ports. */ -}}
    {{- range $rule.ports | default (list dict) -}}
      {{- $isInRange := and (le (int .port) 7402) (ge (int (.endPort | default .port)) 7402) -}}
      {{- if and (eq (.protocol | default "TCP") "TCP") (or (not .port) (eq (toString .port) "http") $isInRange) -}}
        {{- $isOpen = true -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if not $isOpen -}}true{{- end -}}
{{- end -}}

{{/* Not empty if a list of NetworkPolicy peers is empty, or has all pods of all namespaces, or all addresses. */}}
{{- define "leaderlease.admitsEverybody" -}}
{{- if not . -}}true{{- end -}}
{{- range . -}}
  {{- if .ipBlock -}}
    {{- if hasSuffix "/0" (toString .ipBlock.cidr) -}}true{{- end -}}
  {{- else if kindIs "map" .namespaceSelector -}}
    {{- if not (concat (values .namespaceSelector) (values (.podSelector | default dict)) | compact) -}}true{{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}
