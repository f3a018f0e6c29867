{{- include "leaderlease.complete" . }}
{{- if .Values.operator.replicas }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "leaderlease.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: operator
data:
  # The operator applies this object, because a release cannot contain both a CRD and an object of that kind.
  quorum.yaml: |
    apiVersion: leaderlease.dev/v1alpha1
    kind: LeaderQuorum
    metadata:
      name: {{ .Values.quorum.name | quote }}
      labels: {{- include "leaderlease.labels" . | nindent 8 }}
        leaderlease.dev/operator: {{ .Release.Namespace }}
      annotations:
        # The operator applies spec.replicas only when this changes, so that `kubectl scale` is not undone.
        leaderlease.dev/installed-replicas: {{ .Values.node.replicas | quote }}
        # The operator warns about a certificate only when its renewal is overdue.
        leaderlease.dev/tls-mode: {{ .Values.tls.mode }}
        leaderlease.dev/renew-before: {{ include "leaderlease.renewBeforeSeconds" . | quote }}
      {{- if .Values.rbac.create }}
      # The owner reference deletes this object when the release is uninstalled.
      ownerReferences:
        - apiVersion: rbac.authorization.k8s.io/v1
          kind: ClusterRole
          name: {{ include "leaderlease.clusterName" . }}-operator
          blockOwnerDeletion: false
      {{- end }}
    spec:
      replicas: {{ .Values.node.replicas }}
      clusterUID: {{ include "leaderlease.clusterUID" . | quote }}
      endpoints: {{- include "leaderlease.endpoints" . | splitList "," | toYaml | nindent 8 }}
{{- end }}
