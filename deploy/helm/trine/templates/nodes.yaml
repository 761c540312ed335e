{{- define "trine.node" -}}
{{ include "trine.container" . }}
resources: {{ toJson .Values.resources }}
{{- with .Values.store.envSecret }}
envFrom: [{secretRef: {name: {{ quote . }}}}]
{{- end }}
volumeMounts:
  # The root of a volume belongs to root, and its group may write.
  - {name: data, mountPath: /var/lib/trine, subPath: node}
  - {name: tmp, mountPath: /tmp}
  - {name: shm, mountPath: /dev/shm}
  - {name: tmp, mountPath: /etc/passwd, subPath: passwd}
  {{- include "trine.ownMounts" . | indent 2 }}
{{- end }}
{{- define "trine.affinity" -}}
{{- $selector := printf "{matchLabels: %s}" (include "trine.selector" .) }}
{{- $keys := dict "machines" "kubernetes.io/hostname" "zones" "topology.kubernetes.io/zone" -}}
preferredDuringSchedulingIgnoredDuringExecution:
  {{- range $key := $keys }}
  - {weight: 100, podAffinityTerm: {topologyKey: {{ $key }}, labelSelector: {{ $selector }}}}
  {{- end }}
{{- with get $keys .Values.spread }}
requiredDuringSchedulingIgnoredDuringExecution:
  - {topologyKey: {{ . }}, labelSelector: {{ $selector }}}
{{- end }}
{{- end }}
{{- include "trine.checks" . }}
{{- $name := include "trine.name" . }}
{{- $selector := printf "{matchLabels: %s}" (include "trine.selector" .) }}
{{- $notes := dict "trine/fixed" (include "trine.fixed" .) "trine/values" (include "trine.values" .) "trine/chart" .Template.BasePath }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{ include "trine.metadata" (dict "top" . "suffix" "" "annotations" $notes) }}
spec:
  replicas: 3
  serviceName: {{ $name }}-nodes
  podManagementPolicy: Parallel
  # files/rollout.sh replaces the pods. Kubernetes would stop one while another is away.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  selector: {{ $selector }}
  template:
    {{- $notes = merge (dict "kubectl.kubernetes.io/default-container" "trine") (.Values.podAnnotations | default dict) }}
    metadata: {{ include "trine.metadata" (dict "top" . "labels" .Values.podLabels "annotations" $notes) }}
    spec:
      {{- include "trine.pod" . | nindent 6 }}
      serviceAccountName: {{ quote $name }}
      terminationGracePeriodSeconds: 120
      affinity: {{ mergeOverwrite (dict "podAntiAffinity" (include "trine.affinity" . | fromYaml)) (.Values.affinity | default dict) | toJson }}
      initContainers:
        {{- range .Values.initContainers }}
        - {{ toJson . }}
        {{- end }}
        - name: folder
          {{- include "trine.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          command: [bash, -c, {{ .Files.Get "files/folder.sh" | include "trine.literal" }}]
          volumeMounts: [{name: data, mountPath: /volume}, {name: tmp, mountPath: /tmp}]
        - name: prepare
          {{- $restore := .Values.restore }}
          {{- $folder := regexFind "^(file:/*)?/mnt/store/.*" .Values.store.url | regexFind "/mnt/store/.*" | urlParse }}
          {{- $env := dict "POD" (dict "fieldRef" (dict "fieldPath" "metadata.name")) "STORE_FOLDER" $folder.path
                "RESTORE_FROM" $restore.from "RESTORE_TO" $restore.to "RESTORE_CLUSTER" $restore.cluster
                "RESTORE_REPLACE" $restore.replace "ROUND" (omit $restore "replace" | toJson | sha256sum | trunc 8) }}
          {{- include "trine.script" (dict "top" . "file" "files/prepare.sh" "env" $env) | nindent 10 }}
          {{- include "trine.node" . | nindent 10 }}
            - {name: secrets, mountPath: /secrets}
            - {name: token, mountPath: /token}
            {{- if .Values.restore.from }}
            - {name: restore, mountPath: /restore}
            {{- end }}
      containers:
        - name: trine
          {{- include "trine.node" . | nindent 10 }}
          command:
            - tini
            - --
            - sh
            - -c
            - |
              (tail -n0 -F /var/lib/trine/log/database.log 2>/dev/null &)
              exec trine agent --config /var/lib/trine/trine.toml
          {{- with .Values.extraEnv }}
          env: {{ toJson . }}
          {{- end }}
          ports:
            - {name: writer, containerPort: 6432}
            - {name: reader, containerPort: 6433}
            - {name: api, containerPort: 6400}
            - {name: health, containerPort: 8008}
          # The Services drop the pod before its agent refuses clients.
          lifecycle: {preStop: {exec: {command: [sleep, "2"]}}}
          # A pod stays ready for as long as its endpoints hold clients, so no election empties the Services.
          readinessProbe:
            httpGet: {port: health, path: "/{{ include "trine.readiness" . }}"}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 30
          livenessProbe:
            httpGet: {port: health, path: /liveness}
            timeoutSeconds: 5
            failureThreshold: 12
        {{- range .Values.sidecars }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: shm, emptyDir: {medium: Memory}}
        - name: secrets
          projected:
            sources:
              - secret: {name: {{ include "trine.clusterSecret" . | quote }}}
              {{- with (.Values.follow).urlSecret }}
              - secret: {name: {{ quote . }}, items: [{key: url, path: source.url}], optional: true}
              {{- end }}
        - {{ include "trine.token" . }}
        {{- include "trine.ownVolumes" . | indent 8 }}
        {{- if .Values.restore.from }}
        - name: restore
          secret:
            secretName: {{ required "restore.from needs restore.keySecret" .Values.restore.keySecret | quote }}
            items: [{key: store.key, path: store.key}]
            # It may be deleted after the restore.
            optional: true
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size }}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{ include "trine.metadata" (dict "top" . "suffix" "") }}
spec:
  maxUnavailable: 1
  selector: {{ $selector }}
