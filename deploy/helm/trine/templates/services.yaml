{{- range $suffix, $endpoint := dict "" "writer" "-ro" "reader" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}{{ $suffix }}
  labels:
    {{- include "trine.selector" $ | nindent 4 }}
spec:
  selector:
    {{- include "trine.selector" $ | nindent 4 }}
  ports:
    - {name: {{ $endpoint }}, port: {{ include "trine.port" $ }}, targetPort: {{ $endpoint }}}
---
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels:
    {{- include "trine.selector" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes get ready only after they have found each other.
  publishNotReadyAddresses: true
  selector:
    {{- include "trine.selector" . | nindent 4 }}
  ports:
    - {name: api, port: 6400}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "trine.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - {port: health, interval: 15s}
{{- end }}
