{{- include "leaderlease.complete" . }}
{{- $labels := printf "%s\napp.kubernetes.io/component: node" (include "leaderlease.selectorLabels" .) }}
{{- with .Values.node }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "leaderlease.node" $ }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "leaderlease.labels" $ | nindent 4 }}
    app.kubernetes.io/component: node
  {{- if or $.Values.operator.replicas .statefulSetAnnotations }}
  annotations:
    {{- with include "leaderlease.more" (dict "more" .statefulSetAnnotations) }}
    {{- . | nindent 4 }}
    {{- end }}
  {{- end }}
  {{- if $.Values.operator.replicas }}
    # The operator moves a node away from a shared host, if another host is free and the volume can follow.
    leaderlease.dev/rebalance: {{ and .rebalance (not (empty .topologySpread.host)) (eq .updateStrategy.type "RollingUpdate") | quote }}
    {{- if include "leaderlease.ordersRestarts" $ }}
    # The operator restarts the nodes from this ordinal on, one at a time, and only if a majority stays ready.
    # Kubernetes would delete the next pod without checking the others.
    leaderlease.dev/update-from: {{ .updateStrategy.partition | quote }}
    # Identifies this template for the rollout pod, which may start before the StatefulSet is applied.
    leaderlease.dev/rollout: {{ include "leaderlease.rollout" $ | quote }}
    {{- end }}
  {{- end }}
spec:
  replicas: {{ (include "leaderlease.sizes" $ | fromYaml).pods }}
  serviceName: {{ include "leaderlease.node" $ }}
  # Start all pods at once: after a full outage, a single node cannot become ready.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .minReadySeconds }}
  updateStrategy:
    type: {{ include "leaderlease.ordersRestarts" $ | empty | ternary .updateStrategy.type "OnDelete" }}
    {{- if and (eq .updateStrategy.type "RollingUpdate") (not (include "leaderlease.ordersRestarts" $)) }}
    rollingUpdate: {partition: {{ .updateStrategy.partition }}}
    {{- end }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    {{- include "leaderlease.nodePod" $ }}
  {{- if .persistence.enabled }}
  persistentVolumeClaimRetentionPolicy: {{- toYaml .persistence.retention | nindent 4 }}
  volumeClaimTemplates:
    # The API server adds apiVersion and kind. Without them here, Argo CD reports a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels: {{- $labels | nindent 10 }}
      spec:
        accessModes: {{- toYaml .persistence.accessModes | nindent 10 }}
        {{- with .persistence.storageClassName }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ .persistence.size | quote }}}}
  {{- end }}
{{- end }}
{{- /* Changes whenever the operator has nodes to restart. */}}
{{- define "leaderlease.rollout" -}}
{{- print (include "leaderlease.nodePod" .) .Values.node.updateStrategy.partition | sha256sum | trunc 16 -}}
{{- end -}}
{{- define "leaderlease.nodePod" -}}
{{- include "leaderlease.withExtras" (dict "root" . "part" "node" "text" (include "leaderlease.plainNodePod" .)) -}}
{{- end -}}
{{- define "leaderlease.plainNodePod" -}}
{{- $labels := printf "%s\napp.kubernetes.io/component: node" (include "leaderlease.selectorLabels" .) }}
{{- with .Values.node }}
    metadata:
      labels: {{- include "leaderlease.podLabels" (dict "root" $ "more" .podLabels) | nindent 8 }}
        app.kubernetes.io/component: node
      annotations:
        {{- if not (hasKey .podAnnotations "kubectl.kubernetes.io/default-container") }}
        kubectl.kubernetes.io/default-container: node
        {{- end }}
        {{- /* Velero's file system backup ignores the label that excludes a claim, and a restored disk repeats terms. */}}
        {{- $excludes := "backup.velero.io/backup-volumes-excludes" }}
        {{- $volumes := get .podAnnotations $excludes | default "" | toString | nospace | splitList "," }}
        {{ $excludes }}: {{ append $volumes "data" | compact | uniq | join "," | quote }}
        {{- with include "leaderlease.more" (dict "more" (omit .podAnnotations $excludes)) }}
        {{- . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "leaderlease.nodeAccount" $ }}
      # Nodes never contact the API server, so they need no token.
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with include "leaderlease.sandbox" . }}
      {{- . | nindent 6 }}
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
      {{- with include "leaderlease.affinity" (dict "affinity" .affinity "spread" .topologySpread "labels" $labels) }}
      affinity: {{- . | nindent 8 }}
      {{- end }}
      {{- with include "leaderlease.topologySpread" (dict "spread" .topologySpread "labels" $labels) }}
      topologySpreadConstraints: {{- . | nindent 8 }}
      {{- end }}
      {{- if and .persistence.enabled .persistence.fixOwner }}
      initContainers:
        - name: fix-owner
          image: {{ include "leaderlease.image" (dict "image" $.Values.images.agent "root" $) }}
          imagePullPolicy: {{ $.Values.images.pullPolicy }}
          command: [chown, {{ printf "%v:%v" ($.Values.podSecurityContext.runAsUser | default 65532) ($.Values.podSecurityContext.fsGroup | default 65532) | quote }}, /var/lib/leaderlease]
          {{- with .resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            runAsNonRoot: false
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL], add: [CHOWN]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: data, mountPath: /var/lib/leaderlease}
      {{- end }}
      containers:
        - name: node
          image: {{ include "leaderlease.image" (dict "image" $.Values.images.agent "root" $) }}
          imagePullPolicy: {{ $.Values.images.pullPolicy }}
          args: [node]
          # Show the reason for an exit in `kubectl describe pod`.
          terminationMessagePolicy: FallbackToLogsOnError
          envFrom:
            - configMapRef: {name: {{ include "leaderlease.node" $ }}}
            {{- if $.Values.operator.replicas }}
            # The same variables for the current number of nodes, written by the operator. The later source wins.
            - configMapRef: {name: {{ include "leaderlease.node" $ }}-peers, optional: true}
            {{- end }}
          env:
            - {name: LEADERLEASE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: LEADERLEASE_DATA, value: /var/lib/leaderlease/data}
            - {name: LEADERLEASE_CLUSTER, value: {{ include "leaderlease.clusterUID" $ | quote }}}
            - {name: LEADERLEASE_BOOTSTRAP, value: {{ $.Values.quorum.bootstrap | quote }}}
            {{- if $.Values.operator.replicas }}
            # Blank nodes start a cluster only when the operator has recorded it: that record outlives the installation.
            - {name: LEADERLEASE_AWAIT_PERMIT, value: "true"}
            {{- end }}
            - {name: LEADERLEASE_KNOWN_CLUSTERS, value: /etc/leaderlease/known/clusters}
            - {name: LEADERLEASE_BOOTSTRAP_TIMEOUT, value: {{ .bootstrapTimeoutSeconds | quote }}}
            - {name: LEADERLEASE_DISK_TIMEOUT, value: {{ .diskTimeoutSeconds | quote }}}
            - {name: LEADERLEASE_JOIN, value: "true"}
            - {name: LEADERLEASE_REPLACE_DAMAGED, value: "true"}
            - {name: LEADERLEASE_AUTO_REPLACE, value: {{ gt (int .replaceAfterSeconds) 0 | quote }}}
            {{- if gt (int .replaceAfterSeconds) 0 }}
            - {name: LEADERLEASE_REPLACE_AFTER, value: {{ .replaceAfterSeconds | quote }}}
            {{- end }}
            - {name: LEADERLEASE_LISTEN_CLIENT, value: {{ include "leaderlease.listen" (dict "host" .listenAddress "port" 7400) | quote }}}
            - {name: LEADERLEASE_LISTEN_PEER, value: {{ include "leaderlease.listen" (dict "host" .listenAddress "port" 7401) | quote }}}
            - {name: LEADERLEASE_LISTEN_HTTP, value: {{ include "leaderlease.listen" (dict "host" .listenAddress "port" 7402) | quote }}}
            {{- if include "leaderlease.restrictsMetrics" $ }}
            # Only networkPolicy.metricsFrom can read the keys of jobs. A variable, because older nodes refuse the flag.
            - {name: LEADERLEASE_METRICS_SHOW_KEYS, value: "true"}
            {{- end }}
            - {name: LEADERLEASE_AUTH, value: {{ $.Values.auth.mode }}}
            {{- if eq $.Values.auth.mode "tokens" }}
            - {name: LEADERLEASE_VIEWER_ACCOUNT, value: {{ printf "%s/%s" $.Release.Namespace (include "leaderlease.viewer" $) | quote }}}
            - {name: LEADERLEASE_ADMINISTRATOR_ACCOUNT, value: {{ printf "%s/%s" $.Release.Namespace (include "leaderlease.administrator" $) | quote }}}
            {{- end }}
            - {name: LEADERLEASE_TLS_CERT, value: /etc/leaderlease/tls/tls.crt}
            - {name: LEADERLEASE_TLS_KEY, value: /etc/leaderlease/tls/tls.key}
            - {name: LEADERLEASE_TLS_CA, value: /etc/leaderlease/tls/ca.crt}
            - {name: LEADERLEASE_LOG_LEVEL, value: {{ .logLevel }}}
            {{- with include "leaderlease.logEnv" $ }}
            {{- . | nindent 12 }}
            {{- end }}
            # Written by the operator when a new era begins, because the majority of the disks is lost.
            {{- range $key := list "era" "longest-grant" }}
            - name: LEADERLEASE_{{ $key | upper | replace "-" "_" }}
              valueFrom: {configMapKeyRef: {name: {{ include "leaderlease.node" $ }}-clusters, key: {{ $key }}, optional: true}}
            {{- end }}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: http, containerPort: 7402}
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
          {{- if .preStopSleepSeconds }}
          lifecycle:
            preStop:
              exec: {command: [sleep, {{ .preStopSleepSeconds | quote }}]}
          {{- end }}
          {{- with .resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext: {{- include "leaderlease.containerSecurity" $ | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/leaderlease}
            - {name: tls, mountPath: /etc/leaderlease/tls, readOnly: true}
            - {name: known, mountPath: /etc/leaderlease/known, readOnly: true}
      volumes:
        # The operator writes this once the quorum has run, so that blank disks cannot initialize it again.
        - name: known
          configMap: {name: {{ include "leaderlease.node" $ }}-clusters, optional: true}
        - name: tls
          secret: {secretName: {{ include "leaderlease.nodeTlsSecret" $ | quote }}, defaultMode: 0440}
        {{- if not .persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
{{- end }}
{{- end -}}
