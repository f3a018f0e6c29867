{{- include "leaderlease.complete" . }}
{{- if .Values.operator.replicas }}
{{- $labels := printf "%s\napp.kubernetes.io/component: operator" (include "leaderlease.selectorLabels" .) }}
{{- with .Values.operator }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "leaderlease.operator" $ }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "leaderlease.labels" $ | nindent 4 }}
    app.kubernetes.io/component: operator
  {{- with include "leaderlease.more" (dict "more" .deploymentAnnotations) }}
  annotations: {{- . | nindent 4 }}
  {{- end }}
spec:
  replicas: {{ .replicas }}
  {{- if not (kindIs "invalid" .revisionHistoryLimit) }}
  revisionHistoryLimit: {{ .revisionHistoryLimit }}
  {{- end }}
  strategy:
    type: RollingUpdate
    # On the host network, two pods on one host would need the same ports.
    rollingUpdate: {{ ternary "{maxSurge: 0, maxUnavailable: 1}" "{maxSurge: 1, maxUnavailable: 0}" .hostNetwork }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    {{- include "leaderlease.withExtras" (dict "root" $ "part" "operator" "text" (include "leaderlease.plainOperatorPod" $)) }}
{{- end }}
{{- end }}
{{- define "leaderlease.plainOperatorPod" -}}
{{- $labels := printf "%s\napp.kubernetes.io/component: operator" (include "leaderlease.selectorLabels" .) }}
{{- with .Values.operator }}
    metadata:
      labels: {{- include "leaderlease.podLabels" (dict "root" $ "more" .podLabels) | nindent 8 }}
        app.kubernetes.io/component: operator
      annotations:
        {{- if not (hasKey .podAnnotations "kubectl.kubernetes.io/default-container") }}
        kubectl.kubernetes.io/default-container: operator
        {{- end }}
        leaderlease.dev/config: {{ include (print $.Template.BasePath "/operator-configmap.yaml") $ | sha256sum | trunc 16 | quote }}
        {{- with include "leaderlease.more" (dict "more" (omit .podAnnotations "leaderlease.dev/config")) }}
        {{- . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "leaderlease.operatorAccount" $ }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with include "leaderlease.sandbox" . }}
      {{- . | nindent 6 }}
      {{- end }}
      {{- if .hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      terminationGracePeriodSeconds: {{ .terminationGracePeriodSeconds }}
      securityContext: {{- include "leaderlease.podSecurity" $ | nindent 8 }}
      {{- with $.Values.images.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .nodeSelector }}
      nodeSelector: {{- include "leaderlease.more" (dict "more" .) | nindent 8 }}
      {{- end }}
      {{- with include "leaderlease.tolerations" . }}
      tolerations: {{- . | nindent 8 }}
      {{- end }}
      {{- $hasLabelKeys := semverCompare ">=1.31.0-0" $.Capabilities.KubeVersion.Version }}
      {{- with include "leaderlease.affinity" (dict "affinity" .affinity "spread" .topologySpread "labels" $labels "byRevision" $hasLabelKeys) }}
      affinity: {{- . | nindent 8 }}
      {{- end }}
      {{- with include "leaderlease.topologySpread" (dict "spread" .topologySpread "labels" $labels "byRevision" true) }}
      topologySpreadConstraints: {{- . | nindent 8 }}
      {{- end }}
      containers:
        - name: operator
          image: {{ include "leaderlease.image" (dict "image" $.Values.images.operator "root" $) }}
          imagePullPolicy: {{ $.Values.images.pullPolicy }}
          args: [operator]
          # Show the reason for an exit in `kubectl describe pod`.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: LEADERLEASE_IDENTITY, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # kopf identifies this replica by this name.
            - {name: POD_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: LEADERLEASE_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: LEADERLEASE_QUORUM, value: {{ printf "%s=%s" $.Values.quorum.name (include "leaderlease.endpoints" $) | quote }}}
            - {name: LEADERLEASE_LEASE_QUORUM, value: {{ $.Values.quorum.name | quote }}}
            - {name: LEADERLEASE_OWN_QUORUM, value: /etc/leaderlease/config/quorum.yaml}
            - {name: LEADERLEASE_NODES, value: {{ include "leaderlease.node" $ | quote }}}
            {{- with .watchNamespaces }}
            - {name: LEADERLEASE_WATCH_NAMESPACE, value: {{ join " " . | quote }}}
            {{- end }}
            {{- with $.Values.leaseEndpoint.allow }}
            {{- $pairs := list }}
            {{- range . }}{{ $pairs = append $pairs (printf "%s=%s" .leaderLease .lease) }}{{ end }}
            - {name: LEADERLEASE_ALLOW_REPLACE, value: {{ join " " $pairs | quote }}}
            {{- end }}
            - {name: LEADERLEASE_POD_SELECTOR, value: {{ .podSelector | quote }}}
            - {name: LEADERLEASE_LISTEN_HTTP, value: {{ include "leaderlease.listen" (dict "host" .listenAddress "port" 7403) | quote }}}
            - {name: LEADERLEASE_RESYNC, value: {{ .resyncSeconds | quote }}}
            - {name: LEADERLEASE_COMPACT_THRESHOLD, value: {{ int .compactThreshold | quote }}}
            - {name: LEADERLEASE_AUDIENCE, value: {{ ternary $.Values.auth.audience "" (eq $.Values.auth.mode "tokens") | quote }}}
            - {name: LEADERLEASE_TLS_CERT, value: /etc/leaderlease/tls/tls.crt}
            - {name: LEADERLEASE_TLS_KEY, value: /etc/leaderlease/tls/tls.key}
            - {name: LEADERLEASE_TLS_CA, value: /etc/leaderlease/tls/ca.crt}
            {{- if $.Values.webhook.enabled }}
            - {name: LEADERLEASE_WEBHOOK_LISTEN, value: {{ include "leaderlease.listen" (dict "host" .listenAddress "port" $.Values.webhook.port) | quote }}}
            - {name: LEADERLEASE_WEBHOOK_CERT, value: /etc/leaderlease/webhook/tls.crt}
            - {name: LEADERLEASE_WEBHOOK_KEY, value: /etc/leaderlease/webhook/tls.key}
            - {name: LEADERLEASE_INJECT_IMAGE, value: {{ include "leaderlease.image" (dict "image" $.Values.images.agent "root" $) | quote }}}
            - {name: LEADERLEASE_INJECT_PULL_POLICY, value: {{ $.Values.images.pullPolicy }}}
            - {name: LEADERLEASE_INJECT_DEFAULTS, value: {{ include "leaderlease.sidecarDefaults" $ | quote }}}
            - {name: LEADERLEASE_EVICT_MISSED, value: {{ $.Values.webhook.evictMissed | quote }}}
            {{- end }}
            - {name: LEADERLEASE_LOG_LEVEL, value: {{ .logLevel }}}
            {{- with include "leaderlease.logEnv" $ }}
            {{- . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: 7403}
            {{- if $.Values.webhook.enabled }}
            - {name: webhook, containerPort: {{ $.Values.webhook.port }}}
            {{- end }}
          {{- with .livenessProbe }}
          livenessProbe:
            httpGet: {path: /livez, port: http}
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .readinessProbe }}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext: {{- include "leaderlease.containerSecurity" $ | nindent 12 }}
          volumeMounts:
            - {name: api-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            - {name: config, mountPath: /etc/leaderlease/config, readOnly: true}
            - {name: tls, mountPath: /etc/leaderlease/tls, readOnly: true}
            {{- if $.Values.webhook.enabled }}
            - {name: webhook-tls, mountPath: /etc/leaderlease/webhook, readOnly: true}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {{- include "leaderlease.apiTokenVolume" $ | nindent 10 }}
        - name: config
          configMap: {name: {{ include "leaderlease.operator" $ }}}
        - name: tls
          secret: {secretName: {{ include "leaderlease.operatorTlsSecret" $ | quote }}, defaultMode: 0440}
        {{- if $.Values.webhook.enabled }}
        - name: webhook-tls
          secret: {secretName: {{ include "leaderlease.webhookTlsSecret" $ | quote }}, defaultMode: 0440}
        {{- end }}
        - name: tmp
          # In memory, because the cluster autoscaler does not remove a host whose pods have files on its disk.
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
{{- end }}
{{- end }}
