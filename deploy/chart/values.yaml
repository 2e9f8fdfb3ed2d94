# Build the image with the Dockerfile, and push it to your registry.
image:
  repository: larder
  tag: ""                    # defaults to the chart's appVersion; quote a tag such as "1.10"
  pullPolicy: IfNotPresent
  pullSecrets: []

# Number of nodes; use an odd number. Change it to scale (see docs/kubernetes.md).
replicas: 3

# amd64 or arm64. To change it, see docs/upgrading.md.
architecture: amd64

# For how many seconds after an upgrade "helm rollback" still works, or "never" to finalize upgrades by hand. The default is a day.
finalizeAfter: ""

# Additional lines of larder.conf, for all nodes (see docs/configuration.md).
config: ""

# A new cluster balances its data and its load automatically, so that changing replicas is enough to scale (see docs/auto-balance.md).
# In an existing one, run "larder cluster auto-balance on".
autoBalance: false

# Every node answers reads without asking the leader. This relies on the rates of the clocks, and writes wait for all nodes that
# have readers (see docs/reads.md).
followerLeases: false

auth:
  # Name of a Secret with the client password. Without one, the chart generates a password for a new release, and keeps it in
  # the Secret NAME-auth. Set this if manifests are rendered without access to the cluster, as in Argo CD.
  existingSecret: ""
  # Generate no password. Any client that can reach the pods then has full access.
  none: false
  # During a rotation, the Secret's key with the suffix "-previous" is accepted too (see docs/kubernetes.md). Likewise in "cluster".
  key: password

users:
  # Name of a Secret with all ACL users, in the format of ACL LIST. Changes need no restart (see docs/security.md).
  existingSecret: ""
  key: users.acl

# If issuer is set, clients can log in with JSON Web Tokens, such as those of service accounts (see docs/security.md).
jwt:
  issuer: ""
  audience: larder
  # https:// URL of the issuer's key set, or the path of a file in extraVolumeMounts.
  keys: ""
  # Request that URL with the pods' service account token and the Kubernetes CA. Set this only if it belongs to the Kubernetes API.
  useServiceAccount: false
  userClaim: sub

admin:
  # Name of a Secret with the admin-token.
  existingSecret: ""
  key: admin-token
  # Serve the admin API and the console over HTTPS, on port 7380 of each pod. This needs the Secret above and tls.existingSecret.
  tls: false

cluster:
  # Name of a Secret with the cluster-secret. Without one, the chart generates a secret and keeps it. Set this if manifests are
  # rendered without access to the cluster, as in Argo CD. Otherwise each rendering generates a new secret.
  existingSecret: ""
  key: cluster-secret

storage:
  # Changing the size or the class later takes extra steps (see docs/kubernetes.md).
  size: 10Gi
  class: ""                  # defaults to the cluster's default StorageClass
  # Retain or Delete the volume claims after an uninstall, and those of surplus pods. Delete needs Kubernetes 1.27.
  # With whenScaled: Delete, scaling to zero deletes all data.
  whenDeleted: Retain
  whenScaled: Retain

# If empty, the memory limit is 2Gi, unless config or extraArgs set maxmemory. maxmemory defaults to 60% of the limit. With only
# requests, it defaults to 60% of the machine's memory for each pod on that machine. The data set may be larger than maxmemory.
# Without a CPU request or limit, the pods request 250m.
resources: {}
#  requests: {cpu: "1", memory: 4Gi}
#  limits: {memory: 4Gi}

# If existingSecret is set, clients must connect with TLS. The port stays the same.
tls:
  # Name of a Secret with tls.crt, tls.key and ca.crt, as created by cert-manager.
  existingSecret: ""
  # Whether clients must present a certificate signed by ca.crt: yes, no or optional.
  authClients: "no"
  # Field of a client's certificate that names its ACL user: CN, URI or off. This needs authClients.
  authClientsUser: "off"
  # Traffic between nodes is always encrypted. This makes them check each other's certificates too, which must be valid for both
  # server and client authentication.
  # To change this in a running cluster, first roll out the value "optional".
  cluster: false
  # Name of a Secret with tls.crt and tls.key that nodes present to each other as clients. Set it if the certificate above is valid
  # only for servers. The ca.crt above must contain the CAs of both.
  clientSecret: ""

# Automatic backups (see docs/backup.md).
backup:
  # s3://BUCKET/PREFIX, optionally with the query parameters region and endpoint. Empty means no backups.
  # To end those of a running cluster, also put backup-to "" into config.
  to: ""
  # Name of a Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  existingSecret: ""
  intervalSeconds: 86400
  retentionSeconds: 604800
  # Public age keys to encrypt backups for.
  encryptTo: []
  # Location from which a new cluster is restored, and optionally a time in UTC. A release that has data ignores both.
  restoreFrom: ""
  restoreAt: ""
  # Name of a Secret with the private age key in key.txt. Set it only to restore encrypted backups.
  identitySecret: ""

# Followers that delete the keys of changed rows of PostgreSQL (see docs/invalidation.md).
invalidate:
  # Rules such as "users=user:{id}". Without any, there are no followers.
  delete: []
  # Name of a Secret with PGHOST, PGUSER, PGPASSWORD, PGDATABASE and other variables of psql. It is also mounted at /etc/postgres,
  # so PGSSLROOTCERT can name a certificate in it.
  existingSecret: ""
  slot: larder
  publication: larder
  db: 0
  # One follower works, and the others stand by.
  replicas: 2
  resources: {}
  # For example, --user with REDISCLI_AUTH, or --sni if the certificate lacks the name of the Service.
  extraArgs: []
  extraEnv: []

service:
  type: ClusterIP
  # "auto" connects clients to a pod in their own zone, from Kubernetes 1.31 on. "" spreads them over all pods.
  # PreferClose, PreferSameZone and PreferSameNode are passed to the Service as they are.
  trafficDistribution: auto
  annotations: {}

# Port 6380, on which every node presents itself as a master. For clients that refuse to write to a replica. Not for cluster-enabled yes.
primary:
  enabled: false

# Port 26379, which answers exactly as a Redis Sentinel does. Not for cluster-enabled yes.
sentinel:
  enabled: false

networkPolicy:
  enabled: false
  # The peers, as in a rule's "from", that may reach the client ports. Empty means all pods of the namespace.
  clients: []
  #  - podSelector: {matchLabels: {app: shop}}
  # Likewise for the metrics and admin ports.
  operators: []
  # If not empty, the nodes reach only each other, DNS, and what these rules allow. Include the Kubernetes API and backup.to.
  egress: []

# A stopping pod keeps accepting connections for this long, so that the Service and load balancers can remove it first.
shutdownDelaySeconds: 5

# A deleted pod keeps running until the cluster has a quorum without it. After a scale-down it first hands over its data. This needs
# a Role, which the chart creates, and a connection from the pods to the Kubernetes API.
safeStop:
  enabled: true
  # The pod stops anyway after this time. It must suffice to copy one node's data.
  timeoutSeconds: 21600
  # Before an uninstall, a Job tells the pods that all of them are meant to stop. Without it, they take some minutes to find out.
  # Another Job prepares an upgrade that follows "kubectl scale". Without it, Helm 4 needs --force-conflicts then.
  uninstallJob: true

serviceAccount:
  create: true
  name: ""                   # defaults to the release's name, or to "default" if create is false
  annotations: {}            # for example, an IAM role for backups

# "auto" leaves an ID to the platform, as OpenShift requires.
securityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532

# ServiceMonitor for the Prometheus Operator. Other scrapers can use the pods' annotations.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

# PrometheusRule for the Prometheus Operator, with the alerts of deploy/alerts.yml.
prometheusRule:
  enabled: false
  labels: {}

maintenance:
  # Name of a stopped pod. An idle pod then mounts its volume, for "larder cluster recover" (see docs/kubernetes.md).
  volumeOf: ""

# These three override the chart's own entries, except the labels app.kubernetes.io/name and app.kubernetes.io/instance, which select the pods.
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
# A pod strongly prefers a machine without another pod. With false, a machine's free resources can outweigh that.
spreadOverMachines: true
priorityClassName: ""
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Sidecars. Kubernetes stops them at once, while the node may have to wait for a quorum. A sidecar that the node needs, such as a
# proxy, belongs in extraInitContainers, with restartPolicy: Always.
extraContainers: []
extraInitContainers: []
