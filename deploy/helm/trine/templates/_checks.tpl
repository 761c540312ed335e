{{- define "trine.fixed" -}}
{{ with .Values }}engine={{ .engine }},storage.size={{ .storage.size }},storage.className={{ .storage.className }},clusterDomain={{ .clusterDomain }}{{ end }}
{{- end }}

{{- define "trine.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[A-Za-z]*$" .)) | int64 }}
{{- end }}

{{/* Refuses what the schema can't see. */}}
{{- define "trine.checks" -}}
{{- $follow := .Values.follow | default dict }}
{{- range $url := list .Values.store.url ($follow.store | default "") }}
{{- if and (regexMatch "^(file:|/)" $url) (not (and $.Values.store.claim (regexMatch "^(file:/*)?/mnt/store(/|$)" $url))) }}
{{- fail "a store in a folder would be lost with its pod: set store.claim, and use a URL below file:///mnt/store" }}
{{- end }}
{{- end }}
{{- if gt (list .Values.restore.from $follow.store $follow.urlSecret | compact | len) 1 }}
{{- fail "a cluster has one origin: set only one of restore.from, follow.store and follow.urlSecret" }}
{{- end }}
{{- if and $follow.store .Values.store.url (ne (toString $follow.store) .Values.store.url) }}
{{- fail "a second site writes to follow.store: remove store.url" }}
{{- end }}
{{- $name := include "trine.name" . }}
{{- /* Subcharts share this map, and nothing else. */}}
{{- if hasKey .Release (print "trine/" $name) }}
{{- fail (printf "two clusters are called %s: give each a nameOverride" $name) }}
{{- end }}
{{- $_ := set .Release (print "trine/" $name) true }}
{{- /* Kubernetes would take the Services, and refuse only the rest. */}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $notes := .metadata.annotations | default dict }}
{{- $found := get $notes "trine/fixed" }}
{{- if and $found (eq .metadata.name $name) }}
{{- $wanted := include "trine.fixed" $ }}
{{- $size := regexFind "size=[^,]*" $found | trimPrefix "size=" }}
{{- if ne (replace (print "size=" $size) (print "size=" $.Values.storage.size) $found) $wanted }}
{{- fail (printf "of these values, only the size can change: the release has %s, not %s" $found $wanted) }}
{{- end }}
{{- if lt (include "trine.bytes" $.Values.storage.size | int64) (include "trine.bytes" $size | int64) }}
{{- fail (printf "storage.size can't shrink: the release has %s" $size) }}
{{- end }}
{{- else if and $found (eq (get $notes "meta.helm.sh/release-name") $.Release.Name) (has (get $notes "trine/chart") (list "" $.Template.BasePath)) }}
{{- fail (printf "the cluster is called %s, and %s would be a new, empty one: set fullnameOverride to the old name" .metadata.name $name) }}
{{- end }}
{{- end }}
{{- end }}
