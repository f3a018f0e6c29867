{{- include "leaderlease.complete" . }}
{{- $classes := list }}
{{- range list "system-cluster-critical" "system-node-critical" }}
{{- if has . (list $.Values.node.priorityClassName $.Values.operator.priorityClassName $.Values.tls.job.priorityClassName) }}
{{- $classes = append $classes . }}
{{- end }}
{{- end }}
{{- if and $classes .Values.rbac.create .Values.rbac.priorityClassQuota }}
# GKE admits a pod of these classes only if a quota of its namespace names the class.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ include "leaderlease.fullname" . }}-priority
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
spec:
  # No real limit, because it would also apply to the other pods of a shared namespace, such as kube-system.
  hard: {pods: 1G}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: {{ toJson $classes }}}
{{- end }}
