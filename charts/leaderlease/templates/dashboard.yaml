{{- include "leaderlease.complete" . }}
{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "leaderlease.fullname" $ }}-dashboard
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "leaderlease.labelsWith" (dict "root" $ "more" .labels) | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- include "leaderlease.more" (dict "more" .) | nindent 4 }}
  {{- end }}
data:
  leaderlease.json: |
    {{- $.Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
{{- end }}
