{{- define "trine.nodeRules" -}}
{{- $name := include "trine.name" . -}}
- {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-new], verbs: [get, delete]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-origin], verbs: [get, patch]}
{{- end }}
{{- include "trine.account" (dict "top" . "suffix" "" "rules" "trine.nodeRules" "own" .Values.serviceAccountAnnotations) }}
---
# The pods write to it: see files/prepare.sh.
apiVersion: v1
kind: ConfigMap
metadata: {{ include "trine.metadata" (dict "top" . "suffix" "-origin") }}
