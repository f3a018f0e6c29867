{{- include "leaderlease.complete" . }}
{{- if has .Values.tls.mode (list "job" "selfSigned") }}
{{- $isSelfSigned := eq .Values.tls.mode "selfSigned" }}
{{- $own := get .Values.tls .Values.tls.mode }}
{{- $name := printf "%s-certificates" (include "leaderlease.fullname" .) }}
{{- $cluster := printf "%s-certificates" (include "leaderlease.clusterName" .) }}
{{- $labels := printf "%s\napp.kubernetes.io/component: certificates" (include "leaderlease.labels" .) }}
{{- $secrets := list }}
{{- range list "node-ca" "webhook-ca" "node-tls" "operator-tls" "webhook-tls" }}
{{- $secrets = append $secrets (printf "%s-%s" (include "leaderlease.fullname" $) .) }}
{{- end }}
{{- $hasWebhook := and .Values.webhook.enabled .Values.operator.replicas }}
{{- $shared := dict "root" . "name" $name "own" $own }}
{{- $pod := include "leaderlease.certificatesPod" (merge (dict "class" .Values.operator.priorityClassName) $shared) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
automountServiceAccountToken: false
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{- toYaml $secrets | nindent 6 }}
    verbs: [get, patch]
  # RBAC cannot restrict `create` by resource name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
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
{{- if $hasWebhook }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $cluster }}
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [{{ include "leaderlease.clusterName" . }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $cluster }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $cluster }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- end }}
{{- end }}
{{- /* A failed hook fails the release, and mode selfSigned must work without the permissions of the Job. */}}
{{- if or .Values.rbac.create (not $isSelfSigned) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- if $isSelfSigned }}
  # A rollback restores the caBundle of its revision, and no webhook can review that. This Job corrects it.
  name: {{ $name }}-rollback
  annotations:
    helm.sh/hook: post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- else }}
  # A Job is immutable, so its name changes with its content. Each revision runs it, because Helm may remove the caBundle.
  name: {{ $name }}-{{ print $pod .Release.Revision | sha256sum | trunc 8 }}
  {{- end }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  backoffLimit: 20
  {{- if or $isSelfSigned (not .Values.tls.job.keep) }}
  ttlSecondsAfterFinished: 300
  {{- end }}
  template: {{- $pod | nindent 4 }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  # The name of a CronJob has at most 52 characters.
  name: {{ $name | trunc 52 }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  # Without startingDeadlineSeconds, a cluster that was switched off makes up for the missed run when it returns.
  schedule: {{ $own.schedule | quote }}
  # A Job that never ends, for example with an image that cannot be pulled, must not block all later ones.
  concurrencyPolicy: Replace
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 5
      {{- /* With the operator's class, each run would preempt a pod of a full cluster. A pod cannot waive that. */}}
      template: {{- include "leaderlease.certificatesPod" (merge (dict "class" .Values.tls.job.priorityClassName) $shared) | nindent 8 }}
{{- end }}
{{- define "leaderlease.certificatesPod" -}}
{{- $root := .root -}}
{{- with .own -}}
metadata:
  labels: {{- include "leaderlease.labels" $root | nindent 4 }}
    app.kubernetes.io/component: certificates
  {{- with include "leaderlease.more" (dict "more" $root.Values.tls.job.podAnnotations) }}
  annotations: {{- . | nindent 4 }}
  {{- end }}
spec:
  restartPolicy: OnFailure
  serviceAccountName: {{ $.name }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "leaderlease.sandbox" $root.Values.operator }}
  {{- . | nindent 2 }}
  {{- end }}
  securityContext: {{- include "leaderlease.podSecurity" $root | nindent 4 }}
  {{- with $root.Values.images.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with include "leaderlease.besideOperator" (dict "root" $root "class" $.class) }}
  {{- . | nindent 2 }}
  {{- end }}
  containers:
    - name: certificates
      image: {{ include "leaderlease.image" (dict "image" $root.Values.images.operator "root" $root) }}
      imagePullPolicy: {{ $root.Values.images.pullPolicy }}
      args: [certificates]
      # Show the reason for an exit in `kubectl describe pod`.
      terminationMessagePolicy: FallbackToLogsOnError
      env:
        - {name: LEADERLEASE_NAMESPACE, value: {{ $root.Release.Namespace | quote }}}
        - {name: LEADERLEASE_PREFIX, value: {{ include "leaderlease.fullname" $root }}}
        - {name: LEADERLEASE_NODE_NAMES, value: {{ printf "%s,127.0.0.1" (include "leaderlease.nodeDnsNames" $root | replace "\n" ",") | quote }}}
        - {name: LEADERLEASE_OPERATOR_NAMES, value: {{ include "leaderlease.operator" $root }}}
        - {name: LEADERLEASE_WEBHOOK_NAMES, value: {{ include "leaderlease.webhookDnsNames" $root | replace "\n" "," | quote }}}
        {{- if and $root.Values.webhook.enabled $root.Values.operator.replicas }}
        - {name: LEADERLEASE_WEBHOOK_CONFIGURATION, value: {{ include "leaderlease.clusterName" $root }}}
        {{- end }}
        {{- if eq $root.Values.tls.mode "selfSigned" }}
        - {name: LEADERLEASE_HELM_RELEASE, value: {{ $root.Release.Name | quote }}}
        {{- end }}
        - {name: LEADERLEASE_CA_DAYS, value: {{ .caDays | quote }}}
        - {name: LEADERLEASE_CERT_DAYS, value: {{ .certDays | quote }}}
        - {name: LEADERLEASE_RENEW_BEFORE_DAYS, value: {{ .renewBeforeDays | quote }}}
        - {name: LEADERLEASE_CA_OVERLAP_HOURS, value: {{ .caOverlapHours | quote }}}
        {{- with include "leaderlease.logEnv" $root }}
        {{- . | nindent 8 }}
        {{- end }}
        {{- with include "leaderlease.proxyEnv" $root }}
        {{- . | nindent 8 }}
        {{- end }}
      {{- with $root.Values.tls.job.resources }}
      resources: {{- toYaml . | nindent 8 }}
      {{- else }}
      resources:
        requests: {cpu: 50m, memory: 128Mi}
        limits:
          memory: 256Mi
          {{- /* A quota that demands a CPU limit of the operator demands one of this pod, too. */}}
          {{- with dig "limits" "cpu" "" $root.Values.operator.resources }}
          cpu: {{ . | quote }}
          {{- end }}
      {{- end }}
      securityContext: {{- include "leaderlease.containerSecurity" $root | nindent 8 }}
      volumeMounts:
        - {name: api-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - {{- include "leaderlease.apiTokenVolume" $root | nindent 6 }}
    - name: tmp
      # In memory, because the cluster autoscaler does not remove a host whose pods have files on its disk.
      emptyDir: {medium: Memory, sizeLimit: 16Mi}
{{- end -}}
{{- end -}}
