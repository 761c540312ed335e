{{- define "trine.setupRules" -}}
{{- $name := include "trine.name" . -}}
- {apiGroups: [""], resources: [secrets, configmaps], verbs: [create]}
- {apiGroups: [""], resources: [secrets], resourceNames: [{{ include "trine.clusterSecret" . | quote }}], verbs: [get]}
- {apiGroups: [""], resources: [secrets], resourceNames: [{{ include "trine.appSecret" . | quote }}], verbs: [get, patch]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-new], verbs: [delete]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-origin], verbs: [get]}
- {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: [data-{{ $name }}-0, data-{{ $name }}-1, data-{{ $name }}-2], verbs: [get]}
- {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote $name }}], verbs: [get, patch, delete, create]}
{{- end }}

{{- define "trine.rolloutRules" -}}
{{- $name := include "trine.name" . }}
{{- $pods := printf "[%s-0, %s-1, %s-2]" $name $name $name -}}
- {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote $name }}], verbs: [get]}
- {apiGroups: [""], resources: [pods], resourceNames: {{ $pods }}, verbs: [get, delete]}
- {apiGroups: [""], resources: [pods/eviction], resourceNames: {{ $pods }}, verbs: [create]}
- {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: {{ regexReplaceAll "[[ ]" $pods "${0}data-" }}, verbs: [get, patch]}
- {apiGroups: [""], resources: [events], verbs: [create]}
{{- end }}

{{/*
`kubectl apply` can't change a Job, or start it again. So other values give it another name, and a finished one
goes away.
*/}}
{{- define "trine.job" -}}
{{- $top := .top }}
{{- $own := $top.Values.jobs | default dict }}
{{- $hook := merge (dict "helm.sh/hook-weight" "1" "helm.sh/hook-output-log-policy" "hook-failed") .hook }}
{{- /* The sidecar of a mesh would keep the Job from its end. */}}
{{- $alone := dict "sidecar.istio.io/inject" "false" "linkerd.io/inject" "disabled" }}
{{- $pod := include "trine.metadata" (dict "top" $top "labels" $own.podLabels "annotations" (merge dict ($own.podAnnotations | default dict) $alone)) | fromJson }}
{{- $_ := set $pod.labels "app.kubernetes.io/name" "trine-job" }}
{{- $resources := dict "requests" (dict "cpu" "100m" "memory" "128Mi") "limits" (dict "cpu" "1" "memory" "512Mi") }}
{{- /* Argo CD has no time limit of its own. Only it names the cluster's kinds, and yet answers no lookup. */}}
{{- $isArgo := and ($top.Capabilities.APIVersions.Has "batch/v1/Job") (not (lookup "apps/v1" "StatefulSet" $top.Release.Namespace "")) -}}
apiVersion: batch/v1
kind: Job
metadata: {{ include "trine.metadata" (dict "top" $top "suffix" (printf "-%s-%s" .name (include "trine.values" $top)) "annotations" $hook) }}
spec:
  {{- with $own.deadlineSeconds | default (and $isArgo 600) }}
  activeDeadlineSeconds: {{ int . }}
  {{- end }}
  ttlSecondsAfterFinished: {{ .seconds }}
  podFailurePolicy:
    rules:
      - {action: FailJob, onExitCodes: {operator: In, values: [3]}}
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
  template:
    metadata: {{ toJson $pod }}
    spec:
      {{- include "trine.pod" $top | nindent 6 }}
      affinity: {{ pick ($top.Values.affinity | default dict) "nodeAffinity" | toJson }}
      serviceAccountName: {{ include "trine.name" $top }}-{{ .name }}
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers:
        - name: {{ .name }}
          {{- include "trine.container" $top | nindent 10 }}
          resources: {{ $own.resources | default $resources | toJson }}
          {{- include "trine.script" (dict "top" $top "file" (printf "files/%s.sh" .name) "env" .env) | nindent 10 }}
          {{- with and .readsSource $top.Values.store.envSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          volumeMounts:
            - {name: token, mountPath: /token}
            - {name: tmp, mountPath: /tmp}
            {{- if .readsSource }}{{ include "trine.ownMounts" $top | indent 12 }}{{ end }}
      volumes:
        - {name: tmp, emptyDir: {medium: Memory}}
        - {{ include "trine.token" $top }}
        {{- if .readsSource }}{{ include "trine.ownVolumes" $top | indent 8 }}{{ end }}
{{- end }}

{{- define "trine.follow" -}}
{{- if .store }}--key-file=/tmp/source.key{{ end }}
{{ with .cluster }}--source={{ . }}{{ end }}
{{ if .logical }}--logical{{ end }}
{{- range .excludeDatabases }}
--exclude-database={{ . }}
{{- end }}
{{- end }}

{{- $follow := .Values.follow | default dict }}
{{- $follows := or $follow.store $follow.urlSecret }}
{{- $isPostgres := eq .Values.engine "postgres" }}
{{- $options := "?ssl-mode=VERIFY_IDENTITY&ssl-ca=" }}
{{- if $isPostgres }}
{{- $options = "?connect_timeout=30&tcp_user_timeout=5000&keepalives_idle=1&keepalives_interval=1&sslmode=verify-full&sslrootcert=" }}
{{- end }}
{{- /* Tools that prune by this label would delete the Secrets. */}}
{{- $metadata := include "trine.metadata" (dict "top" .) | fromJson }}
{{- $_ := set $metadata "labels" (omit $metadata.labels "app.kubernetes.io/instance" "app.kubernetes.io/name") }}
{{- $env := dict "CLUSTER_SECRET" (include "trine.clusterSecret" .) "APP_SECRET" (include "trine.appSecret" .)
      "METADATA" (toJson $metadata) "SIZE" .Values.storage.size
      "OLDEST_TRINE" (regexFind "^[0-9]+[.][0-9]+" .Chart.AppVersion)
      "GIVEN" (list (.Values.secrets).app (.Values.secrets).cluster | compact | join " ")
      "PORT" (include "trine.port" .) "SCHEME" (ternary "postgresql" "mysql" $isPostgres)
      "OPTIONS" (printf "%s%%2Fetc%%2F%s%%2Fca.pem" $options (include "trine.appSecret" .))
      "FOLLOW" (include "trine.follow" $follow) "FOLLOWS" ($follows | default "") "SOURCE" ($follow.store | default "") }}
{{- /* These Secrets may be deleted later. */}}
{{- if $follow.store }}
{{- $_ := set $env "SOURCE_KEY" (dict "secretKeyRef" (dict "name" (required "follow.store needs follow.keySecret" $follow.keySecret) "key" "store.key" "optional" true)) }}
{{- else if $follow.urlSecret }}
{{- $_ := set $env "SOURCE" (dict "secretKeyRef" (dict "name" $follow.urlSecret "key" "url" "optional" true)) }}
{{- end }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- /*
If a sync of Argo CD has several phases or waves, it waits for ever for a pod that is not ready, even after its
Jobs have failed, and no later commit is synced. So all objects come in one step, as with `kubectl apply`.
*/}}
{{- $wave := get (.Values.commonAnnotations | default dict) "argocd.argoproj.io/sync-wave" | default "0" }}
{{- $_ := merge $hook (dict "argocd.argoproj.io/hook" "Sync" "argocd.argoproj.io/sync-wave" $wave) }}
{{ include "trine.account" (dict "top" . "suffix" "-setup" "rules" "trine.setupRules" "annotations" $hook "own" (and $follow.store .Values.serviceAccountAnnotations)) }}
---
{{ include "trine.job" (dict "top" . "name" "setup" "hook" $hook "seconds" 300 "env" $env "readsSource" $follows) }}
---
# No hook, so that a rollout goes on after Helm's time limit.
{{ include "trine.account" (dict "top" . "suffix" "-rollout" "rules" "trine.rolloutRules") }}
---
{{- $hook = merge (dict "helm.sh/hook" "post-install,post-upgrade,post-rollback") $hook }}
{{- $env = dict "VALUES" (include "trine.values" .) "SIZE" .Values.storage.size "READINESS" (include "trine.readiness" .) "WRITES_EVENTS" "yes" }}
{{ include "trine.job" (dict "top" . "name" "rollout" "hook" $hook "seconds" 5 "env" $env) }}
