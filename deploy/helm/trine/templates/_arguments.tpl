{{/* What `trine node prepare` gets, one on each line. */}}
{{- define "trine.arguments" -}}
{{- $release := include "trine.name" . -}}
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
{{- /* A container that has no share of the machine's huge pages ends with a bus error when it uses one. */}}
{{- if and (eq .Values.engine "postgres") (not (regexMatch "huge_?pages" (print .Values.resources .Values.config))) }}
--set=engine.parameters.huge_pages="off"
{{- end }}
{{- include "trine.settings" (dict "prefix" "" "values" .Values.settings) }}
{{- end }}

{{/* One --set for each value of a map, whether its keys are nested or have dots. */}}
{{- define "trine.settings" }}
{{- $prefix := .prefix }}
{{- range $key, $value := .values }}
{{- if not (has (kindOf $value) (list "map" "invalid")) }}
--set={{ $prefix }}{{ $key }}={{ toRawJson $value }}
{{- end }}
{{- end }}
{{- /* `--set` makes nested keys, which come last, so that they override a default with dots. */}}
{{- range $key, $value := .values }}
{{- if kindIs "map" $value }}
{{- include "trine.settings" (dict "prefix" (printf "%s%s." $prefix $key) "values" $value) }}
{{- end }}
{{- end }}
{{- end }}
