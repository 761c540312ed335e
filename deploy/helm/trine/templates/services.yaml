{{- $selector := include "trine.selector" . }}
{{- range $suffix, $endpoint := dict "" "writer" "-ro" "reader" }}
{{- $own := get $.Values (empty $suffix | ternary "service" "readerService") | default dict }}
{{- $port := merge (dict "name" $endpoint "port" (include "trine.port" $ | int) "targetPort" $endpoint) (pick $own "nodePort") }}
apiVersion: v1
kind: Service
metadata: {{ include "trine.metadata" (dict "top" $ "suffix" $suffix "labels" $own.labels "annotations" $own.annotations) }}
spec: {{ merge (dict "selector" (fromJson $selector) "ports" (list $port)) (omit $own "labels" "annotations" "nodePort") | toJson }}
---
{{- end }}
apiVersion: v1
kind: Service
metadata: {{ include "trine.metadata" (dict "top" . "suffix" "-nodes") }}
spec:
  clusterIP: None
  # The nodes get ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    - {name: api, port: 6400}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{- $metadata := include "trine.metadata" (dict "top" . "suffix" "") | fromJson }}
metadata: {{ mergeOverwrite $metadata (dict "labels" .Values.monitoring.labels) | toJson }}
spec:
  jobLabel: app.kubernetes.io/name
  selector: {matchLabels: {{ $selector }}}
  podMetricsEndpoints:
    - {port: health, interval: 15s}
{{- end }}
