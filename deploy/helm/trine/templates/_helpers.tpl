{{- define "trine.selector" -}}
app.kubernetes.io/name: trine
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "trine.port" }}{{ eq .Values.engine "postgres" | ternary 5432 3306 }}{{ end }}

{{- define "trine.domain" }}{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}{{ end }}

{{- define "trine.fixed" -}}
{{ with .Values }}engine={{ .engine }},storage.size={{ .storage.size }},storage.className={{ .storage.className }},clusterDomain={{ .clusterDomain }}{{ end }}
{{- end }}

{{/* What each pod has. The policy "restricted" admits it. */}}
{{- define "trine.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 6432
  runAsGroup: 6432
  fsGroup: 6432
  # Otherwise each mount would let the group read the database's files and the secrets.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets:
  {{- range .Values.image.pullSecrets }}
  - name: {{ quote . }}
  {{- end }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
priorityClassName: {{ quote .Values.priorityClassName }}
{{- end }}

{{- define "trine.container" -}}
{{- $name := .Values.image.repository | default (eq .Values.engine "postgres" | ternary "trine" "trine-mariadb") -}}
image: {{ printf "%s:%v" $name (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{ toJson .Values.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The volume with which files/api.sh reaches Kubernetes. The database's container does not get it. */}}
{{- define "trine.token" -}}
name: token
projected:
  sources:
    - serviceAccountToken: {path: token}
    - configMap: {name: kube-root-ca.crt}
{{- end }}

{{/* One --set for each value of a map, whether its keys are nested or have dots. */}}
{{- define "trine.settings" }}
{{- $prefix := .prefix }}
{{- range $key, $value := .values }}
{{- if kindIs "map" $value }}
{{- include "trine.settings" (dict "prefix" (printf "%s%s." $prefix $key) "values" $value) }}
{{- else }}
--set={{ $prefix }}{{ $key }}={{ toRawJson $value }}
{{- end }}
{{- end }}
{{- end }}
