{{/* The entry of `env` that selects the log format. Text needs none. */}}
{{- define "leaderlease.logEnv" -}}
{{- if eq .Values.logFormat "json" -}}
- {name: LEADERLEASE_LOG_FORMAT, value: json}
{{- end -}}
{{- end -}}

{{/* A script of files/ that logs in the selected format. (dict "root" $ "path" "files/rollout.py") */}}
{{- define "leaderlease.script" -}}
{{- if eq .root.Values.logFormat "json" -}}{{- .root.Files.Get "files/jsonlogs.py" -}}{{- end -}}
{{- .root.Files.Get .path -}}
{{- end -}}
