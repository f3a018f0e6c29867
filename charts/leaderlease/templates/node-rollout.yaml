{{- include "leaderlease.complete" . }}
{{- if include "leaderlease.hasRolloutPod" . }}
{{- $name := printf "%s-rollout" (include "leaderlease.fullname" .) }}
{{- $labels := printf "%s\napp.kubernetes.io/component: rollout" (include "leaderlease.labels" .) }}
{{- $selector := printf "%s\napp.kubernetes.io/component: rollout" (include "leaderlease.selectorLabels" .) }}
{{- $limits := dict "memory" "64Mi" }}
{{- with dig "limits" "cpu" "" (.Values.operator.resources | default dict) }}
{{- $_ := set $limits "cpu" . }}
{{- end }}
{{- $resources := dict "requests" (dict "cpu" "10m" "memory" "32Mi") "limits" $limits }}
# Helm, kubectl and GitOps tools do not wait for a StatefulSet with the strategy OnDelete. They wait for this Deployment,
# whose pod is ready once the operator has restarted the nodes. A hook would also block an upgrade without --wait.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  # Delete the pod of the previous revision first, so that a rollback also waits.
  strategy: {type: Recreate}
  revisionHistoryLimit: 0
  progressDeadlineSeconds: 1800
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "leaderlease.podLabels" (dict "root" . "more" .Values.operator.podLabels) | nindent 8 }}
        app.kubernetes.io/component: rollout
      {{- with include "leaderlease.more" (dict "more" (omit .Values.operator.podAnnotations "kubectl.kubernetes.io/default-container")) }}
      annotations: {{- . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with include "leaderlease.sandbox" .Values.operator }}
      {{- . | nindent 6 }}
      {{- end }}
      # The pod has nothing to finish, and must not delay a drain or the next update, even if its host is down.
      terminationGracePeriodSeconds: 0
      securityContext: {{- include "leaderlease.podSecurity" . | nindent 8 }}
      {{- with .Values.images.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "leaderlease.besideOperator" (dict "root" . "class" .Values.operator.priorityClassName) }}
      {{- . | nindent 6 }}
      {{- end }}
      initContainers:
        - name: wait
          image: {{ include "leaderlease.image" (dict "image" .Values.images.operator "root" $) }}
          imagePullPolicy: {{ .Values.images.pullPolicy }}
          command: [python3, -u, -c]
          args:
            - |
              {{- include "leaderlease.script" (dict "root" $ "path" "files/rollout.py") | nindent 14 }}
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: NODES, value: {{ include "leaderlease.node" . | quote }}}
            - {name: ROLLOUT, value: {{ include "leaderlease.rollout" . | quote }}}
            {{- with include "leaderlease.logEnv" $ }}
            {{- . | nindent 12 }}
            {{- end }}
          resources: {{- toYaml $resources | nindent 12 }}
          securityContext: {{- include "leaderlease.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - {name: api-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      containers:
        - name: done
          image: {{ include "leaderlease.image" (dict "image" .Values.images.operator "root" $) }}
          imagePullPolicy: {{ .Values.images.pullPolicy }}
          command: [sleep, infinity]
          resources: {{- toYaml $resources | nindent 12 }}
          securityContext: {{- include "leaderlease.containerSecurity" . | nindent 12 }}
      volumes:
        - {{- include "leaderlease.apiTokenVolume" . | nindent 10 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "leaderlease.node" . }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      {{- range until 9 }}
      - {{ include "leaderlease.node" $ }}-{{ . }}
      {{- end }}
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- $selector | nindent 6 }}
  policyTypes: [Ingress{{ if .Values.networkPolicy.egress }}, Egress{{ end }}]
  {{- if .Values.networkPolicy.egress }}
  egress:
    - ports:
        {{- range .Values.networkPolicy.apiServerPorts }}
        - {port: {{ . }}}
        {{- end }}
  {{- end }}
{{- end }}
{{- end }}
