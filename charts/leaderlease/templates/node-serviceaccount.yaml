{{- include "leaderlease.complete" . }}
{{- if .Values.node.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "leaderlease.nodeAccount" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
  {{- with .Values.node.serviceAccount.annotations }}
  annotations: {{- include "leaderlease.more" (dict "more" .) | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
