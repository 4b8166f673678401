# docs/operation/kubernetes.md explains upgrades, scaling and repairs.

# The NAME of the StatefulSet and its Service, which begins all other names. Empty: the release's
# name, or RELEASE-fanfold as a subchart. Do not change it later: the volumes are found by it.
fullnameOverride: ""

# The image must be of the same release as this chart, because the hooks run in it.
image:
  repository: fanfold
  tag: "" # empty: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: [] # [{name: registry}]

# The number of nodes: 1, or 3 and more.
replicas: 3

# TLS, logins and ACLs. With false, whoever reaches a port may do everything.
# Volumes that began without logins stay so, and need false.
secure: true

admin:
  # A Secret with the key "password" for the user admin. Empty: a Job creates NAME-admin once.
  existingSecret: ""

# By default a Job creates an authority and the Secret NAME-tls, and a CronJob renews it.
tls:
  # Or your Secret with ca.crt, tls.crt and tls.key. The certificate must be for servers and
  # clients, and its authority must sign nothing but nodes.
  existingSecret: ""
  # Or cert-manager creates the authority and the certificate.
  certManager: false
  # More DNS names for the certificate.
  hosts: []

# Settings of the nodes, as `fanfold config show` lists them. A change restarts the nodes in turn.
settings: {}
#  log.retention.hours: 72
#  remote.storage.url: s3://bucket/fanfold

# Environment and files for nodes, hooks and backups, as in a pod's spec. Keep keys and passwords
# in Secrets, and name them here. They must exist before Helm runs, because its hooks read them.
env: []
envFrom: [] # [{secretRef: {name: aws}}]
volumes: []
volumeMounts: []

# Topics, queues, users and so on, as in the file of `fanfold apply`. Changing it restarts nothing;
# adding or removing it as a whole restarts the nodes in turn.
# Write them here, or use: --set-file declared=queues.yaml
declared:
#  queues:
#    - {name: emails, max_deliveries: 7}

sqs: false # SQS and SNS at port 9324
amqp: false # AMQP 0-9-1 at port 5672

# Access from outside Kubernetes, through load balancers. It needs secure: true.
external:
  # Clients begin at NAME.DOMAIN. Kafka's clients use port 9095, and go on to NAME-0.DOMAIN and
  # so on. Empty: no access from outside.
  domain: ""
  sourceRanges: [] # [192.0.2.0/24]; empty: everybody
  annotations: {} # of all these Services

# Kubernetes refuses later changes of these two. The manual says how to resize.
storage:
  size: 20Gi
  className: "" # empty: the default class. Do not use a network file system.

resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 2Gi}

# OpenShift refuses pods that name their user and group. With true, it chooses them.
openshift: false

# Nodes on one machine are lost together. Turn this off only for tests.
oneNodePerMachine: true
# Use each pod's availability zone as its rack, so that replicas are spread over the zones. It needs
# Kubernetes 1.35. A broker.rack in settings, or FANFOLD_BROKER_RACK in env, wins.
racksFromZones: false
nodeSelector: {}
tolerations: []
clusterDomain: cluster.local
networkPolicy: true # only nodes reach the peer port
logLevel: info

upgrade:
  # Refuse an upgrade while the cluster is not well, or if it would drop a node that is still a
  # member. Turn this off for an upgrade that is the repair.
  checkCluster: true
  waitSeconds: 60 # for the cluster to be well
  # Let `declared` make the changes that `fanfold apply` wants confirmed, such as a shorter retention.
  confirmDeclared: false

# A deleted pod keeps running while the majority needs its node, at most this long: a week.
terminationGracePeriodSeconds: 604800

# For the Prometheus Operator.
metrics:
  podMonitor: false
  alerts: false
  labels: {} # by which your Prometheus selects the two

keda:
  # Gives KEDA a client certificate, and a TriggerAuthentication called NAME.
  enabled: false
  # A ScaledObject for each Deployment of workers in this namespace.
  workers: [] # [{deployment: email-workers, group: emails, min: 0, max: 50}]

backup:
  schedule: "" # of a CronJob, such as "0 3 * * *"; empty: no backups
  url: "" # s3://BUCKET/PREFIX, with AWS's variables in envFrom
  existingClaim: "" # or a volume
  keep: 7
  envFrom: [] # only for backups

# Merged into all objects of a KIND, or into the object KIND/NAME, which must exist. Lists are replaced.
merge: {}
#  StatefulSet: {spec: {template: {spec: {priorityClassName: brokers}}}}
#  Service/fanfold: {metadata: {labels: {team: platform}}}
