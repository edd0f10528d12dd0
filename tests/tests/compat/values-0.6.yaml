image:
  repository: rollcall
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
nameOverride: ""
fullnameOverride: ""
enabled: true
replicas: 3
storage:
  size: 5Gi
  class: ""
backups:
  enabled: false
  size: 5Gi
  class: ""
  existingClaim: ""
restore:
  claim: ""
  secret: ""
  file: ""
  epoch: 0
recover:
  pod: ""
resources:
  requests: {cpu: 250m, memory: 512Mi}
separateMachines: ""
restartAnyway: 0
updateStrategy: RollingUpdate
tls:
  enabled: false
  secret: ""
  peerSecret: ""
  clientCertificates: false
  issuer: {}
auth: false
firstTokenSecret: ""
tokenSecret: ""
settings:
  log_format: json
listenHost: 0.0.0.0
env: []
dns:
  enabled: false
  from: []
ports: []
volumes: []
volumeMounts: []
podAnnotations: {}
podLabels: {}
podSecurityContext: {}
securityContext: {}
livenessProbe: {}
readinessProbe: {}
nodeSelector: {}
tolerations: []
affinity: {}
podSpec: {}
serviceAccount:
  create: false
  automount: false
  annotations: {}
  name: ""
service:
  type: ""
  port: 7900
  annotations: {}
ingress:
  enabled: false
  className: ""
  annotations: {}
  hosts: []
  tls: []
httpRoute:
  enabled: false
  annotations: {}
  parentRefs: []
  hostnames: []
  rules: []
networkPolicy:
  enabled: true
  from: []
sync:
  enabled: false
  source: cluster
  namespaces: []
  all: false
  keep: ""
  tenant: ""
  tokenSecret: ""
  replicas: 2
  resources:
    requests: {cpu: 20m, memory: 96Mi}
  podAnnotations: {}
  podLabels: {}
serviceMonitor:
  enabled: false
  labels: {}
jobs:
  resources: {}
  podAnnotations: {}
  podLabels: {}
removeNodes: false
