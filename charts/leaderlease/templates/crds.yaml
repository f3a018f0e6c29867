{{- include "leaderlease.complete" . }}
{{- if .Values.crds.enabled }}
{{- $labels := include "leaderlease.labels" . }}
{{- $extra := printf "\n  labels:\n    %s" ($labels | replace "\n" "\n    ") }}
{{- $annotations := deepCopy .Values.crds.annotations }}
{{- if .Values.crds.keep }}
{{- $_ := set $annotations "helm.sh/resource-policy" "keep" }}
{{- end }}
{{- with $annotations }}
{{- $extra = printf "\n  annotations:%s%s" (toYaml . | nindent 4) $extra }}
{{- end }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $definition := regexReplaceAllLiteral "(?m)^metadata:$" ($.Files.Get $path) (printf "metadata:%s" $extra) }}
{{- if semverCompare "<1.30.0-0" $.Capabilities.KubeVersion.Version }}
{{- /* Kubernetes 1.29 does not know this field, and strict clients refuse it. */}}
{{- $definition = regexReplaceAll "(?m)^      selectableFields:\n(        - .*\n)+" $definition "" }}
{{- end }}
---
{{ $definition }}
{{- end }}
{{- end }}
