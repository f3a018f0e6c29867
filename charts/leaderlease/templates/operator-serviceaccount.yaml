{{- include "leaderlease.complete" . }}
{{- if and .Values.operator.replicas .Values.operator.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "leaderlease.operatorAccount" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: operator
  {{- with .Values.operator.serviceAccount.annotations }}
  annotations: {{- include "leaderlease.more" (dict "more" .) | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
