{{- include "leaderlease.complete" . }}
{{- range $part := list "node" "operator" }}
{{- $own := get $.Values $part }}
{{- if and $own.replicas $own.extraEnvFrom }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "leaderlease.fullname" $ }}-{{ $part }}-reserved
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "leaderlease.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $part }}
# Clears the variables that extraEnvFrom must not set. The programs treat an empty variable as unset.
data:
  {{- range $name, $_ := include "leaderlease.reservedVariables" (dict "root" $ "part" $part) | fromYaml }}
  {{ $name }}: ""
  {{- end }}
{{- end }}
{{- end }}
