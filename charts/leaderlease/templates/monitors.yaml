{{- include "leaderlease.complete" . }}
{{- $quorum := dict "targetLabel" "quorum" "replacement" .Values.quorum.name }}
{{- with .Values.metrics.podMonitor }}
{{- if .enabled }}
{{- range $component := list "node" "operator" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "leaderlease.fullname" $ }}-{{ $component }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "leaderlease.labelsWith" (dict "root" $ "more" $.Values.metrics.podMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "leaderlease.selectorLabels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: {{ $.Values.metrics.podMonitor.interval }}
      honorLabels: true  # keeps the metrics' own namespace and lease labels
      {{- include "leaderlease.scraping" (dict "monitor" $.Values.metrics.podMonitor "ours" (list $quorum)) }}
{{- end }}
{{- if .sidecars }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "leaderlease.fullname" $ }}-sidecars
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "leaderlease.labelsWith" (dict "root" $ "more" .labels) | nindent 4 }}
spec:
  namespaceSelector: {any: true}
  selector:
    matchExpressions:
      - {key: leaderlease.dev/inject, operator: Exists}
  podMetricsEndpoints:
    - port: leaderlease
      path: /metrics
      interval: {{ .interval }}
      honorLabels: true
      {{- /* Every release scrapes all sidecars, so the quorum comes from the pod. */}}
      {{- $ofPod := dict "targetLabel" "quorum" "sourceLabels" (list "__meta_kubernetes_pod_annotation_leaderlease_dev_quorum") }}
      {{- include "leaderlease.scraping" (dict "monitor" . "ours" (list $ofPod)) }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "leaderlease.operator" $ }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "leaderlease.labels" $ | nindent 4 }}
    app.kubernetes.io/component: operator
spec:
  clusterIP: None
  selector: {{- include "leaderlease.selectorLabels" $ | nindent 4 }}
    app.kubernetes.io/component: operator
  ports:
    - {name: http, port: 7403, targetPort: http}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "leaderlease.fullname" $ }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "leaderlease.labelsWith" (dict "root" $ "more" .labels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "leaderlease.selectorLabels" $ | nindent 6 }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [node, operator]}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .interval }}
      honorLabels: true  # keeps the metrics' own namespace and lease labels
      {{- include "leaderlease.scraping" (dict "monitor" . "ours" (list $quorum)) }}
{{- end }}
{{- end }}
{{- /* The optional fields of an endpoint. The user's relabelings follow "ours". */}}
{{- define "leaderlease.scraping" -}}
      {{- with .monitor.scrapeTimeout }}
      scrapeTimeout: {{ . }}
      {{- end }}
      {{- with concat .ours .monitor.relabelings }}
      relabelings: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .monitor.metricRelabelings }}
      metricRelabelings: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end -}}
