{{- include "leaderlease.complete" . }}
{{- if .Values.networkPolicy.enabled }}
{{- /* Ports are numbers, because OVN-Kubernetes takes a named port for all ports. OpenShift's DNS pods listen on 5353. */}}
{{- $dns := "[{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]" }}
{{- $node := dict "matchLabels" (merge (dict "app.kubernetes.io/component" "node") (include "leaderlease.selectorLabels" . | fromYaml)) }}
{{- $operator := dict "matchLabels" (merge (dict "app.kubernetes.io/component" "operator") (include "leaderlease.selectorLabels" . | fromYaml)) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "leaderlease.node" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  podSelector: {{- toYaml $node | nindent 4 }}
  policyTypes: [Ingress{{ if .Values.networkPolicy.egress }}, Egress{{ end }}]
  ingress:
    - from: [{podSelector: {{ toJson $node }}}]
      ports: [{port: 7401}]
    # Omit `from` if no peers are set: an empty namespace selector does not match pods on the host network.
    - ports: [{port: 7400}]
      {{- with .Values.networkPolicy.clientsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if .Values.networkPolicy.clientsFrom }}
    - from: [{podSelector: {{ toJson $operator }}}]
      ports: [{port: 7400}]
    {{- end }}
    - ports: [{port: 7402}]
      {{- with .Values.networkPolicy.metricsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with .Values.node.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- if .Values.networkPolicy.egress }}
  egress:
    - to: [{podSelector: {{ toJson $node }}}]
      ports: [{port: 7401}]
    - ports: {{ $dns }}
    {{- with .Values.node.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- if .Values.operator.replicas }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "leaderlease.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: operator
spec:
  podSelector: {{- toYaml $operator | nindent 4 }}
  policyTypes: [Ingress{{ if .Values.networkPolicy.egress }}, Egress{{ end }}]
  ingress:
    {{- if .Values.webhook.enabled }}
    # Allow any source: the API server has no label, and its address is often outside the cluster.
    - ports: [{port: {{ .Values.webhook.port }}}]
    {{- end }}
    - ports: [{port: 7403}]
      {{- with .Values.networkPolicy.metricsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with .Values.operator.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- if .Values.networkPolicy.egress }}
  egress:
    - to: [{podSelector: {{ toJson $node }}}]
      ports: [{port: 7400}]
    - ports: {{ $dns }}
    - ports:
        {{- range .Values.networkPolicy.apiServerPorts }}
        - {port: {{ . }}}
        {{- end }}
    {{- with .Values.operator.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
