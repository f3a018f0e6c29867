{{/*
Checks of what users add to a pod. "part" is node or operator, "own" has its values, and "spec" is the chart's pod spec.
Errors quote names, never the values of flags and variables, which can be secrets.
*/}}

{{/* The variables that users cannot set, and what to do instead, as YAML. (dict "root" $ "part" "node") */}}
{{- define "leaderlease.reservedVariables" -}}
{{- $settings := get (.root.Files.Get "files/settings.yaml" | fromYaml) .part -}}
{{- range $flag, $advice := $settings.reserved -}}
  {{- $_ := set $settings.variables (print "LEADERLEASE_" ($flag | upper | replace "-" "_")) $advice -}}
{{- end -}}
{{- toYaml $settings.variables -}}
{{- end -}}

{{/* Accepts only known flags and their values. So $(VAR) can expand to a value, but never to a flag. */}}
{{- define "leaderlease.checkArgs" -}}
{{- $settings := get (.root.Files.Get "files/settings.yaml" | fromYaml) .part -}}
{{- $known := concat $settings.options $settings.switches -}}
{{- $lacksValue := "" -}}
{{- range $i, $item := .own.extraArgs -}}
  {{- $item = include "leaderlease.text" $item -}}
  {{- $flag := regexFind "^[^=\\s]*" (trim $item) -}}
  {{- $name := regexReplaceAll "^-+" $flag "" -}}
  {{- $invalid := printf "%s.extraArgs[%d]: invalid value %q" $.part $i $flag -}}
  {{- $advice := get $settings.reserved (trimPrefix "no-" $name) -}}
  {{- if and $lacksValue (not (hasPrefix "-" $flag)) -}}
    {{- $lacksValue = "" -}}
  {{- else if $advice -}}
    {{- fail (printf "%s: must not be set, because the chart manages it: %s" $invalid $advice) -}}
  {{- else if $lacksValue -}}
    {{- fail $lacksValue -}}
  {{- else if not (and (has $name $known) (eq $flag (print "--" $name))) -}}
    {{- fail (printf "%s: must be one of --%s" $invalid (join ", --" $known)) -}}
  {{- else if has $name $settings.switches -}}
    {{- if ne $item $flag -}}
      {{- fail (printf "%s: must be written without a value and without white space" $invalid) -}}
    {{- end -}}
  {{- else if eq $item $flag -}}
    {{- $lacksValue = printf "%s: must be followed by a value" $invalid -}}
  {{- else if not (hasPrefix (print $flag "=") $item) -}}
    {{- fail (printf "%s: must be written as %s=VALUE, or as two items" $invalid $flag) -}}
  {{- end -}}
{{- end -}}
{{- with $lacksValue -}}{{- fail . -}}{{- end -}}
{{- end -}}

{{- define "leaderlease.checkEnv" -}}
{{- $reserved := include "leaderlease.reservedVariables" . | fromYaml -}}
{{- range $i, $variable := .own.extraEnv -}}
  {{- with get $reserved (regexFind "[^=\\s]+" .name) -}}
    {{- fail (printf "%s.extraEnv[%d].name: invalid value %q: must not be set, because the chart manages it: %s" $.part $i (regexFind "[^=\\s]+" $variable.name) .) -}}
  {{- end -}}
{{- end -}}
{{- include "leaderlease.checkVariables" (dict "field" (print .part ".extraEnv") "items" .own.extraEnv) -}}
{{- end -}}

{{/* Checks the variables of one container. (dict "field" "node.extraEnv" "items" ...) */}}
{{- define "leaderlease.checkVariables" -}}
{{- range $i, $_ := .items -}}
  {{- if regexMatch "[=\\s]" .name -}}
    {{- fail (printf "%s[%d].name: invalid value %q: must be a name without = and white space" $.field $i (regexFind "^[^=]*=?" .name)) -}}
  {{- else if and .valueFrom (not (kindIs "invalid" .value)) (toString .value) -}}
    {{- fail (printf "%s[%d]: invalid value %q: must have either value or valueFrom" $.field $i .name) -}}
  {{- end -}}
{{- end -}}
{{- include "leaderlease.takeNames" (dict "field" .field "items" .items "taken" dict) -}}
{{- end -}}

{{/* Adds the names of "items" to "taken", which maps a name to its owner, and fails on a duplicate. */}}
{{- define "leaderlease.takeNames" -}}
{{- range $i, $item := .items -}}
  {{- if .name -}}
    {{- with get $.taken .name -}}
      {{- fail (printf "%s[%d].name: invalid value %q: must be unique, but %s uses this name" $.field $i $item.name .) -}}
    {{- end -}}
    {{- $_ := set $.taken .name (printf "%s[%d]" $.field $i) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Checks that the volumes of the mounts in "items" are in "volumes". */}}
{{- define "leaderlease.checkMounted" -}}
{{- range $i, $_ := .items -}}
  {{- if not (hasKey $.volumes .name) -}}
    {{- fail (printf "%s[%d].name: invalid value %q: must be a volume of the pod (%s); add it to extraVolumes" $.field $i .name (keys $.volumes | sortAlpha | join ", ")) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* A mount path with one slash at each end. In the images, /var/run is a link to /run. */}}
{{- define "leaderlease.directory" -}}
{{- regexReplaceAll "^/var/run/" (print (clean (print "/" .) | trimSuffix "/") "/") "/run/" -}}
{{- end -}}

{{- define "leaderlease.checkMountPaths" -}}
{{- $instead := dict "data" "node.persistence" "tls" "tls.existingSecret" "webhook-tls" "tls.existingSecret" -}}
{{- $taken := dict -}}
{{- range $i, $mount := .own.extraVolumeMounts -}}
  {{- $invalid := printf "%s.extraVolumeMounts[%d].mountPath: invalid value %q" $.part $i .mountPath -}}
  {{- $path := include "leaderlease.directory" .mountPath -}}
  {{- range (first $.spec.containers).volumeMounts -}}
    {{- $ours := include "leaderlease.directory" .mountPath -}}
    {{- if or (hasPrefix $path $ours) (and (hasPrefix $ours $path) (ne .name "tmp")) -}}
      {{- $advice := list "another path" (get $instead .name) | compact | join ", or " -}}
      {{- fail (printf "%s: must not overlap %s, where the chart mounts the volume %s: use %s" $invalid .mountPath .name $advice) -}}
    {{- end -}}
  {{- end -}}
  {{- if hasKey $taken $path -}}{{- fail (printf "%s: must be unique" $invalid) -}}{{- end -}}
  {{- $_ := set $taken $path true -}}
{{- end -}}
{{- end -}}

{{/* Checks the names of volumes and containers, and the ports. Services, policies and monitors select a port by its name. */}}
{{- define "leaderlease.checkNames" -}}
{{- $main := first .spec.containers -}}
{{- $volumes := dict -}}
{{- $containers := dict -}}
{{- $portNames := dict -}}
{{- $ports := dict -}}
{{- range $main.volumeMounts -}}{{- $_ := set $volumes .name "the chart" -}}{{- end -}}
{{- range concat .spec.containers (.spec.initContainers | default list) -}}{{- $_ := set $containers .name "the chart" -}}{{- end -}}
{{- range $main.ports -}}
  {{- $_ := set $portNames .name "the chart" -}}
  {{- $_ := set $ports (print .containerPort "/TCP") "the chart" -}}
{{- end -}}
{{- include "leaderlease.takeNames" (dict "field" (print .part ".extraVolumes") "items" .own.extraVolumes "taken" $volumes) -}}
{{- include "leaderlease.checkMounted" (dict "field" (print .part ".extraVolumeMounts") "items" .own.extraVolumeMounts "volumes" $volumes) -}}
{{- range $key := list "extraContainers" "extraInitContainers" -}}
  {{- include "leaderlease.takeNames" (dict "field" (print $.part "." $key) "items" (get $.own $key) "taken" $containers) -}}
  {{- range $i, $_ := get $.own $key -}}
    {{- $field := printf "%s.%s[%d]" $.part $key $i -}}
    {{- include "leaderlease.checkVariables" (dict "field" (print $field ".env") "items" .env) -}}
    {{- include "leaderlease.checkMounted" (dict "field" (print $field ".volumeMounts") "items" .volumeMounts "volumes" $volumes) -}}
    {{- include "leaderlease.takeNames" (dict "field" (print $field ".ports") "items" .ports "taken" $portNames) -}}
    {{- range $j, $_ := .ports -}}
      {{- $port := print .containerPort "/" (.protocol | default "TCP") -}}
      {{- with get $ports $port -}}
        {{- fail (printf "%s.ports[%d].containerPort: invalid value %s: must be unique, but %s uses this port" $field $j $port .) -}}
      {{- end -}}
      {{- $_ := set $ports $port $field -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}
