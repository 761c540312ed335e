{{/*
`helm upgrade --reuse-values` ignores values.yaml. So a value that an earlier chart lacks has its default in
the templates.
*/}}

{{- define "trine.name" -}}
{{- $name := tpl (.Values.fullnameOverride | default "") . | default (list .Release.Name .Values.nameOverride | compact | join "-") }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,27}$" $name) }}
{{- fail (printf "the name %s must begin with a letter, and have at most 28 small letters, digits and hyphens: set fullnameOverride" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{- define "trine.clusterSecret" }}{{ (.Values.secrets).cluster | default (print (include "trine.name" .) "-cluster") }}{{ end }}
{{- define "trine.appSecret" }}{{ (.Values.secrets).app | default (print (include "trine.name" .) "-app") }}{{ end }}

{{- define "trine.selector" -}}
{{ dict "app.kubernetes.io/name" "trine" "app.kubernetes.io/instance" (include "trine.name" .) | toJson }}
{{- end }}

{{/* Takes the top context, the end of the object's name, and further labels and annotations. */}}
{{- define "trine.metadata" -}}
{{- $top := .top }}
{{- $labels := merge (include "trine.selector" $top | fromJson) (.labels | default dict) ($top.Values.commonLabels | default dict) }}
{{- $annotations := merge dict (.annotations | default dict) ($top.Values.commonAnnotations | default dict) }}
{{- range $map := list $labels $annotations }}
{{- range $key, $value := $map }}
{{- $_ := set $map $key (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $map $key }}{{ end }}
{{- end }}
{{- end }}
{{- $all := dict "labels" $labels "annotations" $annotations }}
{{- if hasKey . "suffix" }}
{{- $_ := merge $all (dict "name" (print (include "trine.name" $top) .suffix) "namespace" $top.Release.Namespace) }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{- define "trine.port" }}{{ eq .Values.engine "postgres" | ternary 5432 3306 }}{{ end }}

{{- define "trine.domain" }}{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}{{ end }}

{{- define "trine.readiness" }}readiness?mode=write&lag={{ eq .Values.engine "postgres" | ternary "16MB" "1000" }}{{ end }}

{{/* Tells one upgrade from the next. */}}
{{- define "trine.values" -}}
{{ list .Values .Chart.Version .Chart.AppVersion (.Files.Glob "files/*").AsConfig | toJson | sha256sum | trunc 8 }}
{{- end }}

{{/* What each pod has. The policy "restricted" admits it. */}}
{{- define "trine.pod" -}}
{{- $own := .Values.podSecurityContext | default dict }}
{{- /* Without this policy, each mount would let the group read the database's files and the secrets. */}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- /* OpenShift chooses the user. */}}
{{- if or $own.runAsUser (not (.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}
{{- range $key := list "runAsUser" "runAsGroup" "fsGroup" }}{{ $_ := set $context $key ($own.runAsUser | default 6432) }}{{ end }}
{{- end }}
{{- range $key, $value := $own }}{{ $_ := set $context $key $value }}{{ end -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson $context }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
priorityClassName: {{ quote .Values.priorityClassName }}
{{- end }}

{{- define "trine.container" -}}
{{- $name := .Values.image.repository | default (eq .Values.engine "postgres" | ternary "trine" "trine-mariadb") }}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- range $key, $value := .Values.securityContext }}{{ $_ := set $context $key $value }}{{ end -}}
image: {{ printf "%s:%v" $name (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ toJson $context }}
{{- end }}

{{/* A text in a command or a variable, where Kubernetes would expand $(NAME). */}}
{{- define "trine.literal" }}{{ toString . | replace "$" "$$" | toJson }}{{ end }}

{{/* Runs a file after files/api.sh. Takes the top context, the file, and its variables. */}}
{{- define "trine.script" -}}
{{- $top := .top -}}
command: [bash, -c, {{ print ($top.Files.Get "files/api.sh") ($top.Files.Get .file) | include "trine.literal" }}]
env:
  {{- $all := dict "NAME" (include "trine.name" $top) "NAMESPACE" $top.Release.Namespace "DOMAIN" (include "trine.domain" $top) }}
  {{- range $name, $value := merge $all .env (dict "ARGUMENTS" (include "trine.arguments" $top) "CONFIG" $top.Values.config) }}
  - {name: {{ $name }}, {{ if kindIs "map" $value }}valueFrom: {{ toJson $value }}{{ else }}value: {{ default "" $value | include "trine.literal" }}{{ end }}}
  {{- end }}
  {{- range $top.Values.extraEnv }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* The volume with which files/api.sh reaches Kubernetes. The database's container does not get it. */}}
{{- define "trine.token" -}}
{name: token, projected: {sources: [{serviceAccountToken: {path: token}}, {configMap: {name: kube-root-ca.crt}}]}}
{{- end }}

{{/* An account with its rights. Takes what trine.metadata takes, the rules, and the account's annotations. */}}
{{- define "trine.account" -}}
{{- $name := print (include "trine.name" .top) .suffix -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{ include "trine.metadata" (dict "top" .top "suffix" .suffix "annotations" (merge dict (.annotations | default dict) (.own | default dict))) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ include "trine.metadata" . }}
rules: {{ include .rules .top | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ include "trine.metadata" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $name }}}
subjects: [{kind: ServiceAccount, name: {{ quote $name }}, namespace: {{ quote .top.Release.Namespace }}}]
{{- end }}

{{- define "trine.ownMounts" }}
{{- if .Values.store.claim }}
- {name: store, mountPath: /mnt/store}
{{- end }}
{{- if (.Values.follow).urlSecret }}
- {name: source, mountPath: /mnt/source}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "trine.ownVolumes" }}
{{- with .Values.store.claim }}
- {name: store, persistentVolumeClaim: {claimName: {{ quote . }}}}
{{- end }}
{{- with (.Values.follow).urlSecret }}
- {name: source, secret: {secretName: {{ quote . }}, items: [{key: ca.pem, path: ca.pem}], optional: true}}
{{- end }}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}
