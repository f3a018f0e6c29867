{{/* A string, number or boolean as text. toString would write 1000000 as 1e+06. */}}
{{- define "leaderlease.text" -}}
{{- if kindIs "string" . -}}{{- . -}}{{- else -}}{{- toJson . -}}{{- end -}}
{{- end -}}

{{/* Converts each `value` in a list of variables or DNS options to a string, in place. */}}
{{- define "leaderlease.valuesToText" -}}
{{- range . -}}
  {{- if kindIs "invalid" .value -}}
    {{- $_ := unset . "value" -}}
  {{- else -}}
    {{- $_ := set . "value" (include "leaderlease.text" .value) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Appends "items" to the list "key" of "into". With "by", they replace the entries that have the same value in that field. */}}
{{- define "leaderlease.append" -}}
{{- if .items -}}
  {{- $kept := list -}}
  {{- $replaced := list -}}
  {{- if .by -}}{{- range .items -}}{{- $replaced = append $replaced (get . $.by) -}}{{- end -}}{{- end -}}
  {{- range get .into .key | default list -}}
    {{- if not (and $.by (has (get . $.by) $replaced)) -}}{{- $kept = append $kept . -}}{{- end -}}
  {{- end -}}
  {{- $_ := set .into .key (concat $kept .items) -}}
{{- end -}}
{{- end -}}

{{/*
The pod template of the nodes or the operator, with the user's additions. The chart's container stays the first one.
Without additions, the text is unchanged and keeps its comments. (dict "root" $ "part" "node" "text" ...)
*/}}
{{- define "leaderlease.withExtras" -}}
{{- $own := get .root.Values .part | deepCopy -}}
{{- $pod := fromYaml .text -}}
{{- with $pod.Error -}}{{- fail (printf "%s: the pod is not valid YAML: %s" $.part .) -}}{{- end -}}
{{- $before := toJson $pod -}}
{{- $main := first $pod.spec.containers -}}
{{- range list "checkArgs" "checkEnv" "checkMountPaths" "checkNames" -}}
  {{- include (print "leaderlease." .) (dict "root" $.root "part" $.part "own" $own "spec" $pod.spec) -}}
{{- end -}}
{{- range $own.extraArgs -}}
  {{- $_ := set $main "args" (append $main.args (include "leaderlease.text" .)) -}}
{{- end -}}
{{- with $own.extraEnvFrom -}}
  {{- /* A later source wins: first the user's, then the one that clears the reserved variables, then the chart's.
  Helm cannot read the user's sources, and `env` does not override them while an optional key is missing. */ -}}
  {{- $clearing := dict "configMapRef" (dict "name" (printf "%s-%s-reserved" (include "leaderlease.fullname" $.root) $.part)) -}}
  {{- $_ := set $main "envFrom" (concat . (list $clearing) ($main.envFrom | default list)) -}}
{{- end -}}
{{- include "leaderlease.valuesToText" $own.extraEnv -}}
{{- range concat $own.extraContainers $own.extraInitContainers -}}
  {{- include "leaderlease.valuesToText" (.env | default list) -}}
{{- end -}}
{{- $labels := set (include "leaderlease.selectorLabels" .root | fromYaml) "app.kubernetes.io/component" .part -}}
{{- range $own.topologySpreadConstraints -}}
  {{- if kindIs "invalid" .labelSelector -}}{{- $_ := set . "labelSelector" (dict "matchLabels" $labels) -}}{{- end -}}
{{- end -}}
{{- include "leaderlease.append" (dict "into" $main "key" "env" "items" $own.extraEnv "by" "name") -}}
{{- include "leaderlease.append" (dict "into" $main "key" "volumeMounts" "items" $own.extraVolumeMounts) -}}
{{- include "leaderlease.append" (dict "into" $pod.spec "key" "volumes" "items" $own.extraVolumes) -}}
{{- include "leaderlease.append" (dict "into" $pod.spec "key" "containers" "items" $own.extraContainers) -}}
{{- include "leaderlease.append" (dict "into" $pod.spec "key" "initContainers" "items" $own.extraInitContainers) -}}
{{- include "leaderlease.append" (dict "into" $pod.spec "key" "topologySpreadConstraints" "items" $own.topologySpreadConstraints "by" "topologyKey") -}}
{{- if eq $before (toJson $pod) -}}{{- .text -}}{{- else -}}{{- toYaml $pod | nindent 4 -}}{{- end -}}
{{- end -}}

{{/* The fields of a pod spec for its runtime and name resolution, as YAML. Takes .Values.node or .Values.operator. */}}
{{- define "leaderlease.sandbox" -}}
{{- $found := dict -}}
{{- with .runtimeClassName -}}{{- $_ := set $found "runtimeClassName" . -}}{{- end -}}
{{- if kindIs "bool" .hostUsers -}}{{- $_ := set $found "hostUsers" .hostUsers -}}{{- end -}}
{{- with .hostAliases -}}{{- $_ := set $found "hostAliases" . -}}{{- end -}}
{{- with .dnsConfig -}}
  {{- include "leaderlease.valuesToText" (.options | default list) -}}
  {{- $_ := set $found "dnsConfig" . -}}
{{- end -}}
{{- with $found -}}{{- toYaml . -}}{{- end -}}
{{- end -}}

{{/* The proxy variables of operator.extraEnv, and the variables that they refer to, as YAML. */}}
{{- define "leaderlease.proxyEnv" -}}
{{- $found := list -}}
{{- range reverse .Values.operator.extraEnv -}}
  {{- if or (regexMatch "(?i)^(https?|no)_proxy$" .name) (contains (printf "$(%s)" .name) (toJson $found)) -}}
    {{- $found = prepend $found . -}}
  {{- end -}}
{{- end -}}
{{- include "leaderlease.valuesToText" $found -}}
{{- with $found -}}{{- toYaml . -}}{{- end -}}
{{- end -}}
