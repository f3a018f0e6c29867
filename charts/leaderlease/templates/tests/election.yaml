{{- include "leaderlease.complete" . }}
{{- if and .Values.tests.enabled .Values.operator.replicas }}
{{- $name := printf "%s-test" (include "leaderlease.fullname" .) }}
apiVersion: leaderlease.dev/v1alpha1
kind: LeaderLease
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  quorum: {{ .Values.quorum.name | quote }}
  leaseDuration: 3s
  candidates:
    serviceAccountNames: [{{ include "leaderlease.nodeAccount" . }}]
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- $more := omit .Values.tests.podAnnotations "helm.sh/hook" "helm.sh/hook-weight" "helm.sh/hook-delete-policy" }}
    {{- with include "leaderlease.more" (dict "more" $more) }}
    {{- . | nindent 4 }}
    {{- end }}
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 120
  serviceAccountName: {{ include "leaderlease.nodeAccount" . }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "leaderlease.sandbox" .Values.operator }}
  {{- . | nindent 2 }}
  {{- end }}
  securityContext: {{- include "leaderlease.podSecurity" . | nindent 4 }}
  {{- with .Values.images.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with include "leaderlease.more" (dict "more" .Values.tests.nodeSelector) }}
  nodeSelector: {{- . | nindent 4 }}
  {{- end }}
  {{- with .Values.tests.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: test
      image: {{ include "leaderlease.image" (dict "image" .Values.images.agent "root" $) }}
      imagePullPolicy: {{ .Values.images.pullPolicy }}
      command: [python3, -u, -c]
      args:
        - |
          {{- include "leaderlease.script" (dict "root" $ "path" "files/election.py") | nindent 10 }}
      env:
        - {name: LEASE, value: {{ .Release.Namespace }}/{{ $name }}}
        - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
        - {name: LEADERLEASE_ENDPOINTS, value: {{ include "leaderlease.endpoints" . | quote }}}
        {{- with include "leaderlease.logEnv" $ }}
        {{- . | nindent 8 }}
        {{- end }}
      {{- with .Values.tests.resources }}
      resources: {{- toYaml . | nindent 8 }}
      {{- else }}
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {memory: 128Mi}
      {{- end }}
      securityContext: {{- include "leaderlease.containerSecurity" . | nindent 8 }}
      volumeMounts:
        - {name: ca, mountPath: /etc/leaderlease/tls, readOnly: true}
        - {name: token, mountPath: /var/run/secrets/leaderlease, readOnly: true}
  volumes:
    - name: ca
      secret: {secretName: {{ include "leaderlease.nodeTlsSecret" . | quote }}, items: [{key: ca.crt, path: ca.crt}], defaultMode: 0440}
    - name: token
      projected:
        defaultMode: 0440
        sources:
          - serviceAccountToken: {path: token, audience: {{ .Values.auth.audience | quote }}, expirationSeconds: 600}
{{- end }}
