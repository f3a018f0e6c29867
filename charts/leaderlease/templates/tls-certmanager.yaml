{{- include "leaderlease.complete" . }}
{{- if eq .Values.tls.mode "certManager" }}
{{- $prefix := include "leaderlease.fullname" . }}
{{- $own := .Values.tls.certManager }}
{{- $labels := printf "%s\napp.kubernetes.io/component: tls" (include "leaderlease.labels" .) }}
{{- if not $own.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $prefix }}-self-signed
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  selfSigned: {}
{{- range $kind := list "node" "webhook" }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $prefix }}-{{ $kind }}-ca
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  isCA: true
  commonName: leaderlease-{{ $kind }}-ca
  secretName: {{ $prefix }}-{{ $kind }}-ca
  duration: 87600h
  # Keep the key: certificates of the renewed CA are then valid for clients that trust the old one, and vice versa.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $prefix }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $prefix }}-{{ $kind }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  ca: {secretName: {{ $prefix }}-{{ $kind }}-ca}
{{- end }}
{{- end }}
{{- range $leaf, $usages := dict "node" (list "server auth" "client auth") "operator" (list "client auth") "webhook" (list "server auth") }}
{{- $names := include (ternary "leaderlease.webhookDnsNames" "leaderlease.nodeDnsNames" (eq $leaf "webhook")) $ | splitList "\n" }}
{{- if eq $leaf "operator" }}{{ $names = list (include "leaderlease.operator" $) }}{{ end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $prefix }}-{{ $leaf }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  commonName: leaderlease-{{ $leaf }}
  secretName: {{ $prefix }}-{{ $leaf }}-tls
  duration: {{ $own.duration }}
  renewBefore: {{ $own.renewBefore }}
  dnsNames: {{- toYaml $names | nindent 4 }}
  {{- if eq $leaf "node" }}
  ipAddresses: [127.0.0.1]
  {{- end }}
  usages: {{- toYaml (append $usages "digital signature") | nindent 4 }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef:
    {{- if $own.issuerRef }}
    {{- toYaml $own.issuerRef | nindent 4 }}
    {{- else }}
    kind: Issuer
    name: {{ $prefix }}-{{ ternary "webhook" "node" (eq $leaf "webhook") }}
    {{- end }}
{{- end }}
{{- end }}
