{{/*
The user's affinity, and a preference for a host without another of these pods. The spread constraint alone is not
enough: the scheduler ignores all preferred constraints for a host that lacks the label of one, such as the zone.
(dict "affinity" .affinity "spread" .topologySpread "labels" $labels)
*/}}
{{- define "leaderlease.affinity" -}}
{{- $found := deepCopy (.affinity | default dict) -}}
{{- if .spread.host -}}
{{- $key := "preferredDuringSchedulingIgnoredDuringExecution" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (fromYaml .labels)) -}}
{{- $anti := $found.podAntiAffinity | default dict -}}
{{- $_ := set $anti $key (append (get $anti $key | default list) (dict "weight" 100 "podAffinityTerm" $term)) -}}
{{- $_ := set $found "podAntiAffinity" $anti -}}
{{- end -}}
{{- with $found -}}{{- toYaml . -}}{{- end -}}
{{- end -}}

{{/* Not empty if the chart creates a pod that waits for the update of the nodes. */}}
{{- define "leaderlease.hasRolloutPod" -}}
{{- if and (include "leaderlease.ordersRestarts" .) .Values.node.updateStrategy.rolloutPod .Values.rbac.create -}}yes{{- end -}}
{{- end -}}
