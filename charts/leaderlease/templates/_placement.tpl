{{/*
The user's affinity, and a preference for a host without another of these pods. The spread constraint alone is not
enough: the scheduler ignores all preferred constraints for a host that lacks the label of one, such as the zone.
With "byRevision", only the pods of the same ReplicaSet count. This needs Kubernetes 1.31.
(dict "affinity" .affinity "spread" .topologySpread "labels" $labels "byRevision" false)
*/}}
{{- define "leaderlease.affinity" -}}
{{- $found := deepCopy (.affinity | default dict) -}}
{{- if .spread.host -}}
{{- $key := "preferredDuringSchedulingIgnoredDuringExecution" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (fromYaml .labels)) -}}
{{- if .byRevision -}}{{- $_ := set $term "matchLabelKeys" (list "pod-template-hash") -}}{{- end -}}
{{- $anti := $found.podAntiAffinity | default dict -}}
{{- $_ := set $anti $key (append (get $anti $key | default list) (dict "weight" 100 "podAffinityTerm" $term)) -}}
{{- $_ := set $found "podAntiAffinity" $anti -}}
{{- end -}}
{{- with $found -}}{{- toYaml . -}}{{- end -}}
{{- end -}}

{{/*
The topology spread constraints of a pod. (dict "spread" .topologySpread "labels" $labels "byRevision" false)
With "byRevision", the pods that a rollout is about to remove do not count: they would push all new pods to one host.
Hosts that are cordoned, down or reserved for others do not count either, so that a rollout ends even on a single host.
*/}}
{{- define "leaderlease.topologySpread" -}}
{{- range $key, $action := dict "kubernetes.io/hostname" .spread.host "topology.kubernetes.io/zone" .spread.zone }}
{{- with $action }}
- maxSkew: 1
  topologyKey: {{ $key }}
  whenUnsatisfiable: {{ . }}
  labelSelector:
    matchLabels: {{- $.labels | nindent 6 }}
  {{- if $.byRevision }}
  matchLabelKeys: [pod-template-hash]
  nodeTaintsPolicy: Honor
  {{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The user's tolerations, and those for a failed host unless the user's cover it. Takes .Values.node or .Values.operator. */}}
{{- define "leaderlease.tolerations" -}}
{{- $found := .tolerations | default list -}}
{{- if not (kindIs "invalid" .tolerationSeconds) -}}
  {{- range $taint := list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" -}}
    {{- $isCovered := false -}}
    {{- range $.tolerations -}}
      {{- $isCovered = or $isCovered (and (eq (.key | default $taint) $taint) (eq (.effect | default "NoExecute") "NoExecute")) -}}
    {{- end -}}
    {{- if not $isCovered -}}
      {{- $found = append $found (dict "key" $taint "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" (int $.tolerationSeconds)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with $found -}}{{- toYaml . -}}{{- end -}}
{{- end -}}

{{/*
The fields of a pod spec that give a short-lived or auxiliary pod a priority and the hosts of the operator, as YAML.
(dict "root" $ "class" $priorityClassName)
*/}}
{{- define "leaderlease.besideOperator" -}}
{{- $own := .root.Values.operator -}}
{{- $found := dict -}}
{{- with .class -}}{{- $_ := set $found "priorityClassName" . -}}{{- end -}}
{{- with $own.nodeSelector -}}{{- $_ := set $found "nodeSelector" (include "leaderlease.more" (dict "more" .) | fromYaml) -}}{{- end -}}
{{- with include "leaderlease.tolerations" $own -}}{{- $_ := set $found "tolerations" (fromYamlArray .) -}}{{- end -}}
{{- with $own.affinity.nodeAffinity -}}{{- $_ := set $found "affinity" (dict "nodeAffinity" .) -}}{{- end -}}
{{- with $found -}}{{- toYaml . -}}{{- end -}}
{{- end -}}
