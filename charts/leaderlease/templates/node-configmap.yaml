{{- include "leaderlease.complete" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "leaderlease.node" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
# These variables are outside the pod template, so that a resize does not restart the nodes.
data:
  LEADERLEASE_PEERS: {{ include "leaderlease.peers" . | quote }}
  # Used by commands that run through `kubectl exec`.
  LEADERLEASE_ENDPOINTS: {{ include "leaderlease.endpoints" . | splitList "," | initial | join "," | quote }}
