{{- include "leaderlease.complete" . }}
{{- if and .Values.webhook.enabled .Values.operator.replicas }}
{{- $service := printf "%s-webhook" (include "leaderlease.fullname" .) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $service }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: webhook
spec:
  type: ClusterIP
  selector: {{- include "leaderlease.selectorLabels" . | nindent 4 }}
    app.kubernetes.io/component: operator
  ports:
    - {name: webhook, port: 443, targetPort: webhook}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ include "leaderlease.clusterName" . }}
  labels: {{- include "leaderlease.labels" . | nindent 4 }}
    app.kubernetes.io/component: webhook
  {{- /* Otherwise AKS edits each namespaceSelector, and the next upgrade with Helm 4 fails with a conflict. */}}
  {{- $annotations := merge (deepCopy .Values.webhook.annotations) (dict "admissions.enforcer/disabled" "true") }}
  {{- if eq .Values.tls.mode "certManager" }}
  {{- $_ := set $annotations "cert-manager.io/inject-ca-from" (printf "%s/%s" .Release.Namespace $service) }}
  {{- end }}
  annotations: {{- toYaml $annotations | nindent 4 }}
webhooks:
  - name: inject.leaderlease.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    # If the webhook is down, Ignore avoids an outage: the pod starts without its sidecar and never leads,
    # and an Event reports this. Fail rejects the pod instead.
    failurePolicy: {{ .Values.webhook.failurePolicy }}
    timeoutSeconds: {{ .Values.webhook.timeoutSeconds }}
    # Another webhook may add containers afterwards; injection is idempotent, so a second call is safe.
    reinvocationPolicy: IfNeeded
    matchPolicy: Equivalent
    objectSelector:
      matchExpressions:
        - {key: leaderlease.dev/inject, operator: Exists}
        - {key: leaderlease.dev/inject, operator: NotIn, values: ["false"]}
    namespaceSelector:
      {{- with .Values.webhook.namespaceSelector }}
      {{- toYaml . | nindent 6 }}
      {{- else }}
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-public, kube-node-lease]}
      {{- end }}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
      {{- if .Values.webhook.evictMissed }}
      # Before the operator evicts a pod, it checks with a labelled dry run that the API server calls this webhook.
      - {apiGroups: [""], apiVersions: [v1], resources: [pods/eviction], operations: [CREATE], scope: Namespaced}
      {{- end }}
    clientConfig: {{- include "leaderlease.webhookClient" . | nindent 6 }}
  # Wraps the program of a singleton. No namespace is excluded, because a pod without its wrapper would work unelected.
  - name: singleton.leaderlease.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    timeoutSeconds: {{ .Values.webhook.timeoutSeconds }}
    objectSelector:
      matchExpressions:
        - {key: leaderlease.dev/singleton, operator: Exists}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchConditions:
      - name: is-not-wrapped
        expression: >-
          object.spec.containers == null ||
          !object.spec.containers.exists(c, c.?command[?0].orValue('') == '/leaderlease/ld.so')
    clientConfig: {{- include "leaderlease.singletonClient" . | nindent 6 }}
  # Reviews the workloads of singletons. No other workload matches the conditions, so it does not need the operator.
  - name: workloads.leaderlease.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    timeoutSeconds: {{ .Values.webhook.timeoutSeconds }}
    rules:
      - {apiGroups: [apps], apiVersions: [v1], resources: [deployments, statefulsets, daemonsets], operations: [CREATE, UPDATE], scope: Namespaced}
      - {apiGroups: [batch], apiVersions: [v1], resources: [cronjobs], operations: [CREATE, UPDATE], scope: Namespaced}
      - {apiGroups: [batch], apiVersions: [v1], resources: [jobs], operations: [CREATE], scope: Namespaced}
    matchConditions:
      # The label also counts if it is misplaced or misspelt. A Job that is started by hand needs only the marker.
      # The search for a misspelling is bounded, because the API server refuses an object for which it costs too much.
      - name: has-label
        expression: >-
          [object, oldObject].exists(w, w != null &&
            [w.?metadata, w.?spec.?template.?metadata, w.?spec.?jobTemplate.?metadata, w.?spec.?jobTemplate.?spec.?template.?metadata].exists(m,
              [m.?labels.orValue({}), m.?annotations.orValue({})].exists(keys,
                'leaderlease.dev/singleton' in keys ||
                size(keys) <= 100 && keys.exists(key, key.matches('(?i)^leader-?leases?[.][a-z.]+/sin'))))) ||
          object.?metadata.?annotations[?'cronjob.kubernetes.io/instantiate'].hasValue() &&
            object.?spec.?template.?spec.?containers.orValue([]).exists(c, c.?command[?0].orValue('') == '/leaderlease/run')
      - name: changes-template-or-label
        expression: >-
          oldObject == null ||
          object.?spec.?template != oldObject.?spec.?template ||
          object.?spec.?jobTemplate != oldObject.?spec.?jobTemplate ||
          object.metadata.?labels[?'leaderlease.dev/singleton'].hasValue() &&
            !oldObject.metadata.?labels[?'leaderlease.dev/singleton'].hasValue()
    clientConfig: {{- include "leaderlease.singletonClient" . | nindent 6 }}
  # Keeps the replicas of the nodes when a manifest with another number is applied: by GitOps tools, or a rollback.
  - name: replicas.leaderlease.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    # An upgrade must work while the operator is down.
    failurePolicy: Ignore
    timeoutSeconds: {{ .Values.webhook.timeoutSeconds }}
    objectSelector:
      matchLabels: {{- include "leaderlease.selectorLabels" . | nindent 8 }}
        app.kubernetes.io/component: node
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
    rules:
      - {apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], operations: [UPDATE], scope: Namespaced}
    clientConfig: {{- include "leaderlease.webhookClient" . | nindent 6 }}
  {{- if .Values.operator.watchNamespaces }}
  # Warns about a LeaderLease in a namespace that the operator does not serve. It never changes or rejects an object.
  - name: namespaces.leaderlease.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: {{ .Values.webhook.timeoutSeconds }}
    rules:
      - {apiGroups: [leaderlease.dev], apiVersions: [v1alpha1], resources: [leaderleases], operations: [CREATE, UPDATE], scope: Namespaced}
    clientConfig: {{- include "leaderlease.webhookClient" . | nindent 6 }}
  {{- end }}
  {{- if eq .Values.tls.mode "selfSigned" }}
  # Keeps the certificates in use when a rollback applies the Secrets of an earlier revision.
  - name: certificates.leaderlease.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    # Installations, upgrades and renewals do not match the conditions, so they work while the operator is down.
    failurePolicy: Fail
    timeoutSeconds: {{ .Values.webhook.timeoutSeconds }}
    objectSelector:
      matchLabels: {{- include "leaderlease.selectorLabels" . | nindent 8 }}
        app.kubernetes.io/component: tls
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [secrets], operations: [UPDATE], scope: Namespaced}
    matchConditions:
      - name: changes-data
        expression: object.?data != oldObject.?data
      - name: is-not-newer
        expression: >-
          int(object.metadata.?annotations[?'leaderlease.dev/changed-at'].orValue('0')) <=
          int(oldObject.metadata.?annotations[?'leaderlease.dev/changed-at'].orValue('0'))
    clientConfig: {{- include "leaderlease.webhookClient" . | nindent 6 }}
  {{- end }}
{{- end }}
{{- define "leaderlease.singletonClient" -}}
{{ include "leaderlease.webhookClient" . | replace "path: /mutate" "path: /singleton" }}
{{- end -}}
{{- define "leaderlease.webhookClient" -}}
service: {name: {{ include "leaderlease.fullname" . }}-webhook, namespace: {{ .Release.Namespace }}, path: /mutate, port: 443}
{{- if eq .Values.tls.mode "selfSigned" }}
caBundle: {{ index (include "leaderlease.selfSigned" . | fromYaml) "webhook" "ca" | b64enc }}
{{- else if eq .Values.tls.mode "existingSecret" }}
caBundle: {{ include "leaderlease.certificates" .Values.tls.existingSecret.webhookCABundle | b64enc | quote }}
{{- end }}
{{- end -}}
