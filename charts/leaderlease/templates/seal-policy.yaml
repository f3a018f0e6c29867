{{- include "leaderlease.complete" . }}
{{- /*
Like the definitions, the policies exist once in a cluster and need cluster rights. They are kept with them, so that
neither an uninstall nor a rollback to an earlier chart lets a second leader be elected on a sealed Lease.
*/}}
{{- if and .Values.crds.enabled (include "leaderlease.hasAdmissionPolicies" .) }}
{{- $kept := ternary "\n  annotations:\n    helm.sh/resource-policy: keep" "" .Values.crds.keep }}
{{- $metadata := printf "metadata:%s\n  labels:%s" $kept (include "leaderlease.labels" . | nindent 4) }}
{{ regexReplaceAllLiteral "(?m)^metadata:$" (.Files.Get "files/seal-policy.yaml") $metadata }}
{{- end }}
