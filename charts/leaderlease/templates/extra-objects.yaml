{{- include "leaderlease.complete" . }}
{{- range $i, $item := .Values.extraObjects }}
{{- $text := "" }}
{{- if kindIs "string" $item }}
{{- $text = tpl $item $ | trimSuffix "\n" }}
{{- else }}
{{- $text = include "leaderlease.expanded" (dict "root" $ "value" $item) | fromJson | toYaml }}
{{- end }}
{{- range regexSplit "(?m)(\\A|\n)---[ \t\r]*$" $text -1 }}
{{- $object := fromYaml . }}
{{- if $object }}
{{- if not (and $object.apiVersion $object.kind) }}
{{- fail (printf "extraObjects[%d]: invalid value: must be the YAML of an object with apiVersion and kind%s" $i (regexFind ": line [0-9]+:.*" ($object.Error | default ""))) }}
{{- end }}
---
{{ . }}
{{- /* Without a last line, Helm would trim the line breaks at the end of the last string. */}}
# End of extraObjects[{{ $i }}]
{{- end }}
{{- end }}
{{- end }}
{{- /* A value as JSON, with tpl applied to each string separately, so that no result can break the quoting. */}}
{{- define "leaderlease.expanded" -}}
{{- $parts := list -}}
{{- if kindIs "map" .value -}}
  {{- range $key, $value := .value -}}
    {{- $name := include "leaderlease.expanded" (dict "root" $.root "value" $key) -}}
    {{- $parts = append $parts (print $name ":" (include "leaderlease.expanded" (dict "root" $.root "value" $value))) -}}
  {{- end -}}
  {{- printf "{%s}" (join "," $parts) -}}
{{- else if kindIs "slice" .value -}}
  {{- range .value -}}{{- $parts = append $parts (include "leaderlease.expanded" (dict "root" $.root "value" .)) -}}{{- end -}}
  {{- printf "[%s]" (join "," $parts) -}}
{{- else if and (kindIs "string" .value) (contains "{{" .value) -}}
  {{- tpl .value .root | toJson -}}
{{- else -}}
  {{- toJson .value -}}
{{- end -}}
{{- end -}}
