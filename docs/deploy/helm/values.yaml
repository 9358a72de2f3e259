# helm install shoalmq docs/deploy/helm --set image.repository=registry.example.org/shoalmq
image:
  repository: shoalmq
  tag: "" # the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: [] # such as [{ name: registry }]

# What all nodes have in common, as in docs/configuration.md. Clients need authentication: put a password file into `files`.
# To let everybody in who reaches the service, set auth.anonymous: true and listeners.tcp.host: 0.0.0.0 instead.
# The chart keeps it in a Secret.
config:
  auth:
    passwordFile: /etc/shoalmq/files/passwords

# These three apply to all pods, and a group can add its own. A variable keeps a secret out of these values too:
#   - { name: SHOALMQ_EVENTS__WEBHOOK__TOKEN, valueFrom: { secretKeyRef: { name: webhook, key: token } } }
env: []
tolerations: []
podAnnotations: {}

# Lets the Prometheus Operator scrape all pods. `labels` are those that its serviceMonitorSelector asks for.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

# An existing secret whose keys are files in /etc/shoalmq/files, such as passwords, acl, host.pem and host.key:
#   shoalmq passwd passwords alice && kubectl create secret generic shoalmq-files --from-file=passwords
files: shoalmq-files

# An existing secret with cluster.key, ca.pem, node.pem and node.key, by which nodes trust each other (docs/install.md).
# If it is empty, Helm makes one. "helm template", and so Argo CD, would make a new one each time: set it there.
existingSecret: ""

# Pods that "shoalmq node drain --for-good" has emptied. An upgrade removes no other pod that has storage.
drained: []

# Groups of nodes, which are one cluster. `config` is added to the common one; see values-modules.yaml.
# A pod takes node.zone from its host. Before Kubernetes 1.35, make one group for each zone, with a nodeSelector and config.node.zone.
groups:
  node:
    replicas: 3
    takesClients: true
    config: {}
    storage:
      size: 10Gi # docs/install.md says how to grow it
      # "" is the cluster's default class, which may have only 500 IOPS, as on AKS. Choose one with 3,000 or more, such as gp3,
      # for over 100,000 devices or 3,000 retained messages a second (docs/sizing.md#volumes).
      className: ""
    # Threads are planned for the CPU limit, or else for the request.
    resources:
      requests: { cpu: "1", memory: 1Gi }
    nodeSelector: {}

# Before a pod stops, its clients are sent to other nodes, `clientsPerSecond` at a time.
drain:
  clientsPerSecond: 500
  secondsMax: 300

service:
  type: ClusterIP
  annotations: {}
  # Of the listeners that `config` enables.
  ports:
    mqtt: 1883
    websocket: 8080
