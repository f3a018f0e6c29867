{{- include "leaderlease.complete" . }}
{{- if and .Values.rbac.create .Values.operator.replicas .Values.node.rebalance }}
{{- $name := printf "%s-rebalance" (include "leaderlease.clusterName" .) }}
{{- $labels := printf "%s\napp.kubernetes.io/component: operator" (include "leaderlease.labels" .) }}
# While nodes share a host, the operator reads whether another host is free, and whether a volume can follow its pod.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      {{- range until 9 }}
      - data-{{ include "leaderlease.node" $ }}-{{ . }}
      {{- end }}
      {{- range .Values.node.extraVolumes }}
      {{- with .persistentVolumeClaim }}
      - {{ .claimName | quote }}
      {{- end }}
      {{- end }}
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "leaderlease.operatorAccount" . }}, namespace: {{ .Release.Namespace }}}
{{- end }}
