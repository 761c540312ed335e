apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, runAsUser: 6432, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: client
      image: IMAGE
      command: [bash, /scripts/client.sh, write]
      envFrom: [{secretRef: {name: db-app}}]
      resources: {requests: {cpu: 100m}}
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: scripts, mountPath: /scripts}, {name: app, mountPath: /etc/db-app}]
  volumes: [{name: scripts, configMap: {name: scripts}}, {name: app, secret: {secretName: db-app}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: store}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 10Gi}}
