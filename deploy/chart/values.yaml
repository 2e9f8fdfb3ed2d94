# Build the image with the Dockerfile, and push it to your registry.
image:
  repository: larder
  tag: ""                    # defaults to the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []

# Number of nodes; use an odd number. Before lowering it, drain and remove the highest-numbered nodes (see docs/operations.md).
replicas: 3

# amd64 or arm64. All nodes of a cluster must have the same CPU architecture.
architecture: amd64

# Additional lines of larder.conf, for all nodes (see docs/configuration.md).
config: ""

auth:
  # Name of a Secret with the client password. Without one, any client that can reach the pods has full access.
  existingSecret: ""
  key: password

cluster:
  # Name of a Secret with the cluster-secret. Without one, the chart generates a secret and keeps it. Set this if manifests are
  # rendered without access to the cluster, as in Argo CD. Otherwise each rendering generates a new secret.
  existingSecret: ""
  key: cluster-secret

storage:
  size: 10Gi
  class: ""                  # defaults to the cluster's default StorageClass

# If empty, the memory limit is 2Gi, unless config or extraArgs set maxmemory. maxmemory defaults to 60% of the limit. With only
# requests, it defaults to 60% of the machine's memory for each pod on that machine. The data set may be larger than maxmemory.
resources: {}
#  requests: {cpu: "1", memory: 4Gi}
#  limits: {memory: 4Gi}

# If existingSecret is set, clients must connect with TLS. The port stays the same.
tls:
  # Name of a Secret with tls.crt, tls.key and ca.crt, as created by cert-manager.
  existingSecret: ""
  # Whether clients must present a certificate signed by ca.crt: yes, no or optional.
  authClients: "no"
  # Also use TLS between nodes. The certificate must be valid for both server and client authentication.
  cluster: false

# Automatic backups (see docs/backup.md).
backup:
  # s3://BUCKET/PREFIX, optionally with the query parameters region and endpoint. Empty disables backups.
  to: ""
  # Name of a Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  existingSecret: ""
  intervalSeconds: 86400
  retentionSeconds: 604800
  # Public age keys to encrypt backups for.
  encryptTo: []

service:
  type: ClusterIP
  annotations: {}

# ServiceMonitor for the Prometheus Operator. Other scrapers can use the pods' annotations.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

# PrometheusRule for the Prometheus Operator, with the alerts of deploy/alerts.yml.
prometheusRule:
  enabled: false
  labels: {}

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
