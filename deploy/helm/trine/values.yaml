# postgres or mariadb. It can't change later.
engine: postgres

image:
  # By default trine, or trine-mariadb. `make package FORMATS=oci` builds the image.
  repository: ""
  # By default the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Their names.
  pullSecrets: []

# The database's buffers and connections follow the memory limit. A limit for the CPU slows commits down.
resources:
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 1Gi}

# The size can grow. The class can't change.
storage:
  size: 10Gi
  className: ""

# Keys of trine.toml, such as engine.parameters.work_mem: 64MB.
settings:
  # A pod gets no real-time priority, so its leases need more time. Later, only `trine set` changes this.
  timing.profile: wan
# Further text for trine.toml, such as [[notify]].
config: ""

store:
  # Where backups go: s3://BUCKET/PREFIX, az://…, gs://…, or file:///mnt/store/NAME with a claim.
  url: ""
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID. A restore uses it too.
  envSecret: ""
  # A ReadWriteMany claim, which is mounted at /mnt/store.
  claim: ""

# Secrets of your own, which must exist. Otherwise NAME-app and NAME-cluster are used, and made if they are missing.
secrets:
  app: ""
  cluster: ""

# A new cluster can follow a source until `trine promote`.
follow:
  # To move in: a Secret whose key `url` has the running server's URL, with its password. Its key
  # `ca.pem` is mounted at /mnt/source/ca.pem.
  urlSecret: ""
  # As `--logical` and `--exclude-database` of `trine init`.
  logical: false
  excludeDatabases: []
  # For a second site: the store of the first, and a Secret with its store.key.
  store: ""
  keySecret: ""
  # Its name, if the store has several clusters.
  cluster: ""

# Only a cluster without data is restored.
restore:
  # The store of the old cluster.
  from: ""
  # A Secret with its store.key, such as RELEASE-cluster of the old release.
  keySecret: ""
  # As for `trine restore --to` and `--cluster`.
  to: latest
  cluster: ""
  # This release's name, to stop the old cluster of this name if it runs or comes back. Not for a rehearsal.
  replace: ""

monitoring:
  # Lets everybody who reaches a pod read /metrics on its port 8008.
  public: false
  # Creates a PodMonitor of the Prometheus operator, and implies public.
  podMonitor: false
  labels: {}

# machines, zones: a pod waits for one of its own. With machines, it still prefers a zone of its own.
# preferred: for a trial on fewer than three machines. A machine with two pods can take commits with it.
spread: machines
nodeSelector: {}
tolerations: []
priorityClassName: ""
# For the pods' account, such as a role that may use the bucket.
serviceAccountAnnotations: {}
clusterDomain: cluster.local

# NAME is the release's name, RELEASE-nameOverride, or fullnameOverride. It can't change later.
nameOverride: ""
fullnameOverride: ""
# For all objects but the claims, and for the three pods.
commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}

# The writer's and the reader's Service. Each also takes labels, annotations, nodePort, loadBalancerClass,
# loadBalancerIP, loadBalancerSourceRanges and externalTrafficPolicy.
service: {type: ClusterIP}
readerService: {type: ClusterIP}

# Their keys replace those of the chart. runAsUser is 6432, except on OpenShift, and is also the default of
# runAsGroup and fsGroup.
podSecurityContext: {}
securityContext: {}
# These are added to the pods, in the forms of Kubernetes.
affinity: {}
initContainers: []
sidecars: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# For the Jobs NAME-setup and NAME-rollout. They refuse the sidecars of Istio and Linkerd, which would never end.
jobs:
  podLabels: {}
  podAnnotations: {}
  resources: {}
  # After this time, a Job fails. 0: 600 under Argo CD, and no limit elsewhere.
  deadlineSeconds: 0
