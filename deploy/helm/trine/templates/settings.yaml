{{- define "trine.arguments" -}}
{{- $release := .Release.Name -}}
{{- $domain := include "trine.domain" . -}}
--cluster={{ $release }}
--engine={{ .Values.engine }}
{{- range $number, $zone := list "a" "b" "c" }}
--node={{ $release }}-{{ $number }}={{ $release }}-{{ $number }}.{{ $release }}-nodes.{{ $domain }},zone={{ $zone }}
{{- end }}
{{- range $service := list $release (print $release "-ro") }}
--address={{ $service }}
--address={{ $service }}.{{ $.Release.Namespace }}
--address={{ $service }}.{{ $.Release.Namespace }}.svc
--address={{ $service }}.{{ $domain }}
{{- end }}
--address=localhost
{{- with .Values.store.url }}
--set=store.url={{ toRawJson . }}
{{- end }}
{{- if or .Values.monitoring.public .Values.monitoring.podMonitor }}
--set=metrics.public=true
{{- end }}
{{- include "trine.settings" (dict "prefix" "" "values" .Values.settings) }}
{{- end }}
{{- $url := .Values.store.url }}
{{- if and (regexMatch "^(file:|/)" $url) (not (and .Values.store.claim (regexMatch "^(file:/*)?/mnt/store(/|$)" $url))) }}
{{- fail "a store in a folder would be lost with its pod: set store.claim, and use a URL below file:///mnt/store" }}
{{- end }}
{{- /* Kubernetes would take the Services and the settings, and refuse only the rest. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $wanted := include "trine.fixed" $ }}
{{- $found := get .metadata.annotations "trine/fixed" }}
{{- if ne $found $wanted }}
{{- fail (printf "these values can't change: the release has %s, not %s" $found $wanted) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-settings
  labels:
    {{- include "trine.selector" . | nindent 4 }}
data:
  arguments: {{ include "trine.arguments" . | toJson }}
  trine.toml: {{ toJson .Values.config }}
  prepare.sh: {{ print (.Files.Get "files/api.sh") (.Files.Get "files/prepare.sh") | toJson }}
