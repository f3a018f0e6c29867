{{/* Not empty if the chart creates a pod that waits for the update of the nodes. */}}
{{- define "leaderlease.hasRolloutPod" -}}
{{- if and (include "leaderlease.ordersRestarts" .) .Values.node.updateStrategy.rolloutPod .Values.rbac.create -}}yes{{- end -}}
{{- end -}}

{{/*
The size of the installed quorum, if it is larger than node.replicas. Only the operator removes members: a StatefulSet
that shrinks without it merely stops them. If the StatefulSet is scaled to 0, the list of peers has the size.
*/}}
{{- define "leaderlease.shrinksFrom" -}}
{{- $name := include "leaderlease.node" . -}}
{{- $pods := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default dict | dig "spec" "replicas" 0 | int -}}
{{- if and (not $pods) .Release.IsUpgrade -}}
  {{- $peers := lookup "v1" "ConfigMap" .Release.Namespace $name | default dict | dig "data" "LEADERLEASE_PEERS" "" -}}
  {{- $pods = len (splitList "," $peers) -}}
{{- end -}}
{{- if gt $pods (int .Values.node.replicas) -}}{{- $pods -}}{{- end -}}
{{- end -}}

{{/*
Not empty if the quorum would lack its majority with only node.replicas pods. Helm cannot ask the nodes, so this
infers the members: a pod is ready only as a member of a working quorum, and a claim gets its volume before its pod runs.
*/}}
{{- define "leaderlease.losesMajority" -}}
{{- with include "leaderlease.shrinksFrom" . | int -}}
  {{- $pods := . -}}
  {{- $n := int $.Values.node.replicas -}}
  {{- $members := 0 -}}
  {{- $ready := 0 -}}
  {{- $readyAfter := 0 -}}
  {{- range $i := until 9 -}}
    {{- $name := printf "%s-%d" (include "leaderlease.node" $) $i -}}
    {{- /* A claim beyond the last pod can belong to a member that an earlier upgrade has stopped. */ -}}
    {{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (print "data-" $name) | default dict -}}
    {{- if or (dig "spec" "volumeName" "" $claim) (and (not $claim) (lt $i $pods)) -}}
      {{- $members = add1 $members -}}
    {{- end -}}
    {{- range lookup "v1" "Pod" $.Release.Namespace $name | default dict | dig "status" "conditions" list -}}
      {{- if and (eq .type "Ready") (eq .status "True") -}}
        {{- $ready = add1 $ready -}}
        {{- if lt $i $n -}}{{- $readyAfter = add1 $readyAfter -}}{{- end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- if $ready -}}
    {{- if and (lt $readyAfter $ready) (le (mul 2 $readyAfter) $members) -}}yes{{- end -}}
  {{- else if and (ge $members $pods) (le (mul 2 $n) $members) -}}
    yes
  {{- end -}}
{{- end -}}
{{- end -}}
