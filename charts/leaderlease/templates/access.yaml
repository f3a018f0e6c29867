{{- include "leaderlease.complete" . }}
{{- $viewer := include "leaderlease.viewer" . }}
{{- $administrator := include "leaderlease.administrator" . }}
{{- $labels := printf "%s\napp.kubernetes.io/component: access" (include "leaderlease.labels" .) }}
{{- /* Every name that a node can have, because `kubectl scale` resizes the quorum without Helm. */}}
{{- $pods := list }}
{{- range until 9 }}
{{- $pods = append $pods (printf "%s-%d" (include "leaderlease.node" $) .) }}
{{- end }}
{{- range $name := list $viewer $administrator }}
{{- /* An installer that brings its own roles and accounts may lack the right to create accounts. */}}
{{- if or $.Values.rbac.create $.Values.node.serviceAccount.create }}
---
# The nodes accept short tokens of this account. It has no permissions in Kubernetes, and no pod runs as it.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
{{- if $.Values.rbac.create }}
---
# Bind this to the people who use `kubectl leaderlease`. The chart binds it to nobody.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [{{ list $viewer $name | uniq | join ", " }}]
    verbs: [create]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list]
  # A port-forward over WebSockets is a get.
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames: {{- toYaml $pods | nindent 6 }}
    verbs: [get, create]
{{- end }}
{{- end }}
