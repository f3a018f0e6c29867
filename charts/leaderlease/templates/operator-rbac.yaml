{{- include "leaderlease.complete" . }}
{{- if and .Values.rbac.create .Values.operator.replicas }}
{{- $operator := include "leaderlease.operator" . }}
{{- $name := printf "%s-operator" (include "leaderlease.clusterName" .) }}
{{- $labels := printf "%s\napp.kubernetes.io/component: operator" (include "leaderlease.labels" .) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [leaderlease.dev]
    resources: [leaderquorums]
    verbs: [list, watch, create, patch]
  - apiGroups: [leaderlease.dev]
    resources: [leaderquorums/status]
    verbs: [patch]
  # This object owns the LeaderQuorum, so the operator reads its UID.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles]
    resourceNames: [{{ $name }}]
    verbs: [get]
  # Its UID identifies the cluster, so that the operators of two clusters can tell their declarations apart.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
  # A new installation with blank disks begins only if the hosts of the earlier nodes are Ready.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
  # Events about LeaderQuorums, which have no namespace, are written to `default`.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
  # The public keys that nodes verify tokens with.
  - nonResourceURLs: [/.well-known/openid-configuration, /openid/v1/jwks]
    verbs: [get]
  {{- if not .Values.operator.watchNamespaces }}
  {{- include "leaderlease.operatorRules" . | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "leaderlease.operatorAccount" $ }}, namespace: {{ .Release.Namespace }}}
---
# Lets the operator resize, restart and configure the nodes of this installation.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $operator }}-nodes
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "leaderlease.node" . }}]
    # With patch, the operator gives up its ownership of spec.replicas, which would make Helm 4 refuse a rollback.
    verbs: [get, patch]
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ include "leaderlease.node" . }}]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ include "leaderlease.node" . }}-clusters, {{ include "leaderlease.node" . }}-peers]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $operator }}-nodes
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $operator }}-nodes}
subjects:
  - {kind: ServiceAccount, name: {{ include "leaderlease.operatorAccount" $ }}, namespace: {{ .Release.Namespace }}}
{{- range $namespace := .Values.operator.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ $namespace | quote }}
  labels: {{- $labels | nindent 4 }}
rules: {{- include "leaderlease.operatorRules" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ $namespace | quote }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "leaderlease.operatorAccount" $ }}, namespace: {{ $.Release.Namespace }}}
{{- end }}
{{- $unwatched := dict }}
{{- range .Values.leaseEndpoint.allow }}
{{- $lease := split "/" .lease }}
{{- if and $.Values.operator.watchNamespaces (not (has $lease._0 $.Values.operator.watchNamespaces)) }}
{{- $_ := set $unwatched $lease._0 (append (get $unwatched $lease._0 | default list) $lease._1 | uniq) }}
{{- end }}
{{- end }}
{{- range $namespace, $leases := $unwatched }}
---
# Lets the operator seal the Leases of leaseEndpoint.allow in a namespace that it does not watch.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "leaderlease.clusterName" $ }}-seal
  namespace: {{ $namespace | quote }}
  labels: {{- $labels | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: {{ toJson $leases }}
    verbs: [get, patch]
  # Kubernetes cannot restrict this verb to names.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "leaderlease.clusterName" $ }}-seal
  namespace: {{ $namespace | quote }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "leaderlease.clusterName" $ }}-seal}
subjects:
  - {kind: ServiceAccount, name: {{ include "leaderlease.operatorAccount" $ }}, namespace: {{ $.Release.Namespace }}}
{{- end }}
{{- end }}
{{- define "leaderlease.operatorRules" -}}
- apiGroups: [leaderlease.dev]
  resources: [leaderleases]
  # With patch, the operator sets the finalizer of a LeaderLease that replaces a Lease.
  verbs: [get, list, watch, patch]
- apiGroups: [leaderlease.dev]
  resources: [leaderleases/status]
  verbs: [patch]
# Sets the role label of pods, which is only informational.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, patch]
{{- if and .Values.webhook.enabled .Values.webhook.evictMissed }}
# Evicts pods that were created without their sidecar.
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
{{- end }}
# The webhook adjusts the resources of a sidecar to these policies.
- apiGroups: [""]
  resources: [limitranges, resourcequotas]
  verbs: [list]
# Children of LeaderLeases: the hint Lease, the leader Service and its EndpointSlice. Also the Leases that they replace.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch, create, patch, delete]
# OpenShift requires this permission for an EndpointSlice that contains pod addresses.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices/restricted]
  verbs: [create]
{{- end -}}
