# The image of a release, or the one that ./scripts/image builds, in a container registry from which your cluster pulls.
# `image: REPOSITORY:TAG` works too.
image:
  repository: rollcall
  # Empty: the chart's appVersion, or `latest` for the repository `rollcall`, as ./scripts/image names it.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# All names begin with NAME: the release's name, or RELEASE-rollcall if this chart is a dependency. `nameOverride` makes it
# RELEASE-OVERRIDE, and `fullnameOverride` sets all of it. It cannot change later, because volumes are found by it.
nameOverride: ""
fullnameOverride: ""

# For `condition: rollcall.enabled` in a chart that depends on this one.
enabled: true

# One node for each pod. Three tolerate the loss of one, five the loss of two. `replicaCount` is another name, and has precedence.
replicas: 3

storage:
  # For the registry, its history and its log. See docs/operate/sizing.md.
  size: 5Gi
  # A storage class with fast flushes, because every write waits for one. Empty: the default class of your cluster.
  class: ""

# Scheduled backups in /backups. `settings` takes `backup_every` and `backups_kept`.
backups:
  enabled: false
  # Each pod gets a second volume, with the claim backups-NAME-NUMBER.
  size: 5Gi
  class: ""
  # Instead, all pods share this claim, which must be ReadWriteMany.
  existingClaim: ""

# `helm install` makes the cluster from a backup: a file in a volume claim, or a key of a secret.
restore:
  claim: ""
  secret: ""
  # Empty: the newest scheduled backup in the claim.
  file: ""
  # If you restored this backup before, an epoch above that cluster's.
  epoch: 0

# `helm install` makes the cluster from the volume of this pod, such as rollcall-1, if the others are gone for good.
recover:
  pod: ""

# For a small fleet: see docs/operate/sizing.md. There are no limits on purpose: a node without processor time loses its
# leadership, and one that reaches a limit of memory is killed.
resources:
  requests: {cpu: 250m, memory: 512Mi}

# `evenly` spreads the nodes over the machines that nodeSelector and affinity admit, and keeps them so through drains. One machine
# is enough, but a machine that takes no pods counts too. `required` never puts two nodes on one machine. `preferred` lets
# them share one whenever a pod would otherwise wait. Empty: `evenly`, but a running release keeps `preferred`.
separateMachines: ""

# Helm refuses to restart the pods while the cluster cannot do without one. To insist, set this to the number in its message.
# That is the number of the revision, so it has no effect on later upgrades.
restartAnyway: 0

# With `OnDelete`, a pod gets a change only when you delete it.
updateStrategy: RollingUpdate

tls:
  enabled: false
  # Secrets with tls.crt, tls.key and ca.crt, as cert-manager writes them. Nodes use renewed files without a restart.
  # The first is for clients. The second is for connections between nodes, and its authority must sign nothing else.
  # Empty: NAME-tls and NAME-peer-tls.
  secret: ""
  peerSecret: ""
  # Whether clients must have a certificate of the authority in `secret`. The certificate in `secret` must be valid as a
  # client's too, because commands in the pods and the job that removes nodes use it.
  clientCertificates: false
  # An issuer of cert-manager, such as {kind: ClusterIssuer, name: internal}. The chart then orders both certificates.
  issuer: {}

# Whether clients need a token. With TLS, set this or tls.clientCertificates.
auth: false

# Without `auth` or client certificates, every client may do everything. So the chart then refuses ingress, httpRoute, a
# service.type other than ClusterIP, and podSpec.hostNetwork. Set this if something in front of the nodes keeps strangers out.
insecure: false

# A secret whose key `token` becomes the first administrator's token: rctoken-<16 hex digits>-<64 hex digits>. Commands in the
# pods use it too. Empty: the first pod generates one into /data/admin.token.
firstTokenSecret: ""

# A secret whose key `token` has an operator's token for all tenants. With `auth`, Prometheus needs it to read the metrics.
# Helm removes nodes with it, or else with the first token.
tokenSecret: ""

# Any settings of docs/reference/settings.md, such as `ttl_ms_default: 10000`. The chart adds the names of its Services and
# routes to `allowed_hosts`.
settings:
  log_format: json

# `[::]` where pods have only IPv6 addresses.
listenHost: 0.0.0.0

# Further variables of the nodes, such as [{name: ROLLCALL_JWT_SECRET, valueFrom: {secretKeyRef: …}}].
env: []

# Lets the nodes answer DNS, by the Services NAME-dns and NAME-dns-NUMBER, to which the cluster's DNS can forward.
# With `auth`, name the tenants that it may show in settings.dns_tenants.
dns:
  enabled: false
  # The resolvers that the network policy admits, to this port only. Empty: CoreDNS in kube-system.
  from: []

# Further ports that `settings` opens, such as [{name: consul, port: 8500}].
ports: []

# Further volumes of the nodes.
volumes: []
volumeMounts: []

# These are merged into the chart's own settings: what you do not name stays.
podAnnotations: {}
podLabels: {}
podSecurityContext: {}
securityContext: {}
livenessProbe: {}
readinessProbe: {}
nodeSelector: {}
tolerations: []
affinity: {}
# Any further fields of the pods' spec, such as {priorityClassName: …}.
podSpec: {}

# Nodes need no rights in Kubernetes.
serviceAccount:
  create: false
  automount: false
  annotations: {}
  name: ""

# The service for clients, NAME-api. Name clients from outside, an ingress controller or a gateway in networkPolicy.from.
service:
  # Empty: ClusterIP.
  type: ""
  port: 7900
  annotations: {}

ingress:
  enabled: false
  className: ""
  annotations: {}
  # Such as [{host: rollcall.example.com, paths: [{path: /, pathType: Prefix}]}].
  hosts: []
  tls: []

# For the Gateway API. The chart adds the backend to each rule.
httpRoute:
  enabled: false
  annotations: {}
  parentRefs: []
  hostnames: []
  rules: []

networkPolicy:
  enabled: true
  # Clients besides this namespace's pods with the label `rollcall-client: "true"`, as in the field `from` of a network policy.
  # For such pods of all namespaces: [{namespaceSelector: {}, podSelector: {matchLabels: {rollcall-client: "true"}}}].
  from: []

# Registers the pods of Services with the label `rollcall/register: "true"`. See docs/guides/sync-kubernetes.md.
sync:
  enabled: false
  # The name of this Kubernetes cluster in the ids of instances.
  source: cluster
  # Empty: all, with a ClusterRole. Otherwise each gets a Role, and must exist.
  namespaces: []
  # Also Services without the label, except those of kube-system.
  all: false
  # How long instances stay while the command or the API server is down. Empty: 1h.
  keep: ""
  # Empty: the token's tenant, or `default`.
  tenant: ""
  # With `auth`: a secret with the key `token`. Empty: tokenSecret, or else firstTokenSecret.
  tokenSecret: ""
  # One pod copies. Another one takes over if it fails. They are spread like the nodes.
  replicas: 2
  resources:
    requests: {cpu: 20m, memory: 96Mi}
  # Image, security contexts, node selector, node affinity and tolerations are those of the nodes.
  podAnnotations: {}
  podLabels: {}

# For the Prometheus Operator. Name its pods in networkPolicy.from.
serviceMonitor:
  enabled: false
  # The labels by which your Prometheus selects monitors.
  labels: {}

# The jobs that remove nodes, roll back and restore. Their image, security contexts and placement are those of the nodes.
jobs:
  # Empty: small requests, and small limits of the kinds that the nodes have. A restore gets the nodes' resources.
  resources: {}
  podAnnotations: {}
  podLabels: {}

# When `replicas` is smaller than before, Helm removes the last nodes from the cluster, and then their pods. Argo CD does not
# see the number before: set this to true together with the smaller number.
removeNodes: false
