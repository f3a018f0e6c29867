{{- include "leaderlease.complete" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "leaderlease.node" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  # Publish unready addresses: a node must reach a majority to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "leaderlease.selectorLabels" . | nindent 4 }}
    app.kubernetes.io/component: node
  ports:
    - {name: client, port: 7400, targetPort: client}
    - {name: peer, port: 7401, targetPort: peer}
    - {name: http, port: 7402, targetPort: http}
