{{- define "trine.node" -}}
{{ include "trine.container" . }}
{{- with .Values.store.envSecret }}
envFrom: [{secretRef: {name: {{ quote . }}}}]
{{- end }}
volumeMounts:
  # The root of a volume belongs to root, and its group may write.
  - {name: data, mountPath: /var/lib/trine, subPath: node}
  - {name: tmp, mountPath: /tmp}
  - {name: shm, mountPath: /dev/shm}
  {{- if .Values.store.claim }}
  - {name: store, mountPath: /mnt/store}
  {{- end }}
{{- end }}
{{- $selector := dict "matchLabels" (include "trine.selector" . | fromYaml) | toJson }}
{{- $keys := dict "machines" "kubernetes.io/hostname" "zones" "topology.kubernetes.io/zone" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "trine.selector" . | nindent 4 }}
  annotations:
    trine/fixed: {{ include "trine.fixed" . | quote }}
spec:
  replicas: 3
  serviceName: {{ .Release.Name }}-nodes
  podManagementPolicy: Parallel
  # A standby that has just caught up needs a moment to enter the sync rule.
  minReadySeconds: 5
  selector: {{ $selector }}
  template:
    metadata:
      labels:
        {{- include "trine.selector" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: trine
        checksum/settings: {{ include (print .Template.BasePath "/settings.yaml") . | sha256sum }}
    spec:
      {{- include "trine.pod" . | nindent 6 }}
      serviceAccountName: {{ .Release.Name }}
      terminationGracePeriodSeconds: 120
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range $key := $keys }}
            - {weight: 100, podAffinityTerm: {topologyKey: {{ $key }}, labelSelector: {{ $selector }}}}
            {{- end }}
          {{- with get $keys .Values.spread }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: {{ . }}, labelSelector: {{ $selector }}}
          {{- end }}
      initContainers:
        - name: folder
          {{- include "trine.container" . | nindent 10 }}
          command: [install, -d, -m, "00755", /volume/node]
          volumeMounts: [{name: data, mountPath: /volume}]
        - name: prepare
          command: [bash, /settings/prepare.sh]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: RELEASE, value: {{ quote .Release.Name }}}
            - {name: NAMESPACE, value: {{ quote .Release.Namespace }}}
            - {name: RESTORE_FROM, value: {{ quote .Values.restore.from }}}
            - {name: RESTORE_TO, value: {{ quote .Values.restore.to }}}
            - {name: RESTORE_CLUSTER, value: {{ quote .Values.restore.cluster }}}
          {{- include "trine.node" . | nindent 10 }}
            - {name: settings, mountPath: /settings}
            - {name: secrets, mountPath: /secrets}
            - {name: token, mountPath: /token}
            {{- if .Values.restore.from }}
            - {name: restore, mountPath: /restore}
            {{- end }}
      containers:
        - name: trine
          {{- include "trine.node" . | nindent 10 }}
          ports:
            - {name: writer, containerPort: 6432}
            - {name: reader, containerPort: 6433}
            - {name: api, containerPort: 6400}
            - {name: health, containerPort: 8008}
          # The Services drop the pod before its agent refuses clients.
          lifecycle: {preStop: {exec: {command: [sleep, "2"]}}}
          # A pod stays ready for as long as its endpoints hold clients, so no election empties the Services.
          readinessProbe:
            httpGet: {port: health, path: "/readiness?mode=write&lag={{ eq .Values.engine "postgres" | ternary "16MB" "1000" }}"}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 30
          livenessProbe:
            httpGet: {port: health, path: /liveness}
            timeoutSeconds: 5
            failureThreshold: 12
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: shm, emptyDir: {medium: Memory}}
        - {name: settings, configMap: {name: {{ .Release.Name }}-settings}}
        - {name: secrets, secret: {secretName: {{ .Release.Name }}-cluster}}
        - {{ include "trine.token" . | indent 10 | trim }}
        {{- with .Values.store.claim }}
        - {name: store, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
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
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector: {{ $selector }}
