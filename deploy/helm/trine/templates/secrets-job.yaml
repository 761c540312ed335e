{{- if not (regexMatch "^[a-z][a-z0-9-]{0,27}$" .Release.Name) }}
{{- fail "the release's name must begin with a letter, and have at most 28 letters, digits and hyphens" }}
{{- end }}
{{- $name := printf "%s-secrets" .Release.Name }}
{{- define "trine.hook" -}}
name: {{ .Release.Name }}-secrets
annotations:
  helm.sh/hook: pre-install
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "trine.hook" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "trine.hook" . | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [secrets, configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .Release.Name }}-cluster], verbs: [get]}
  - apiGroups: [""]
    resources: [secrets, configmaps]
    resourceNames: [{{ .Release.Name }}-app, {{ .Release.Name }}-new]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "trine.hook" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}]
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "trine.hook" . | nindent 2 }}
    helm.sh/hook-weight: "1"
spec:
  template:
    spec:
      {{- include "trine.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      containers:
        - name: secrets
          {{- include "trine.container" . | nindent 10 }}
          command:
            - bash
            - -c
            - |
              {{- print (.Files.Get "files/api.sh") (.Files.Get "files/secrets.sh") | replace "$" "$$" | nindent 14 }}
          env:
            {{- $isPostgres := eq .Values.engine "postgres" }}
            - {name: RELEASE, value: {{ quote .Release.Name }}}
            - {name: NAMESPACE, value: {{ quote .Release.Namespace }}}
            - {name: DOMAIN, value: {{ include "trine.domain" . | quote }}}
            - {name: PORT, value: {{ include "trine.port" . | quote }}}
            - {name: SCHEME, value: {{ ternary "postgresql" "mysql" $isPostgres }}}
            - name: OPTIONS
              value: {{ ternary "?connect_timeout=30&tcp_user_timeout=5000&keepalives_idle=1&keepalives_interval=1" "" $isPostgres | quote }}
          volumeMounts:
            - {name: token, mountPath: /token}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {medium: Memory}}
        - {{ include "trine.token" . | indent 10 | trim }}
