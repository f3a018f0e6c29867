{{- include "leaderlease.complete" . }}
{{- range $i, $item := .Values.extraObjects }}
{{- $text := "" }}
{{- if kindIs "string" $item }}
{{- $text = include "leaderlease.checkedTpl" (dict "root" $ "index" $i "value" $item) | trimSuffix "\n" }}
{{- else }}
{{- $text = include "leaderlease.expanded" (dict "root" $ "index" $i "value" $item) | fromJson | toYaml }}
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
    {{- $name := include "leaderlease.expanded" (dict "root" $.root "index" $.index "value" $key) -}}
    {{- $parts = append $parts (print $name ":" (include "leaderlease.expanded" (dict "root" $.root "index" $.index "value" $value))) -}}
  {{- end -}}
  {{- printf "{%s}" (join "," $parts) -}}
{{- else if kindIs "slice" .value -}}
  {{- range .value -}}{{- $parts = append $parts (include "leaderlease.expanded" (dict "root" $.root "index" $.index "value" .)) -}}{{- end -}}
  {{- printf "[%s]" (join "," $parts) -}}
{{- else if and (kindIs "string" .value) (contains "{{" .value) -}}
  {{- include "leaderlease.checkedTpl" . | toJson -}}
{{- else -}}
  {{- toJson .value -}}
{{- end -}}
{{- end -}}
{{- /*
tpl, but it refuses a template that is meant for another program, such as an alert's or an ExternalSecret's.
Helm would replace an unknown field by nothing. Templates that declare variables or change the dot are not checked for these.
*/}}
{{- define "leaderlease.checkedTpl" -}}
{{- $quoted := "\"(\\\\.|[^\"\\\\])*\"|`[^`]*`|/\\*(?s:.*?)\\*/" -}}
{{- $actions := regexFindAll (printf "\\{\\{(%s|[^\"`])*?\\}\\}" $quoted) .value -1 -}}
{{- $code := regexReplaceAll $quoted (join " " $actions) "" -}}
{{- $unknown := list -}}
{{- if not (contains ":=" $code) -}}
  {{- $unknown = regexFindAll "\\$\\w+" $code -1 -}}
{{- end -}}
{{- if not (regexMatch "\\b(range|with|define|block)\\b" $code) -}}
  {{- range regexFindAll "[\\s{(|]\\.[A-Za-z_]\\w*" $code -1 -}}
    {{- if not (hasKey $.root (substr 2 -1 .)) -}}{{- $unknown = append $unknown (substr 1 -1 .) -}}{{- end -}}
  {{- end -}}
{{- end -}}
{{- range $unknown -}}
  {{- fail (printf "extraObjects[%d]: invalid value %s: must be known to Helm; if the template is for another program, write {{ \"{{\" }} for its opening braces" $.index .) -}}
{{- end -}}
{{- tpl .value .root -}}
{{- end -}}
