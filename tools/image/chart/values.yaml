# `zkstore manual container` has the steps.

# The name of the StatefulSet, the Services and the Secret. The certificates of `zkstore init` are for this one.
name: zkstore

image:
  repository: zkstore
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []  # such as [{name: my-registry}]

# How many servers. With TLS, `zkstore init --add` has to write them into the Secret first.
replicas: 3

# Each server's volume. Kubernetes refuses to change these later; enlarge the claims themselves.
storage:
  size: 10Gi
  className: ""

# A CPU limit would stall all clients of a server.
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 1Gi}

tls:
  # true: clients connect with a certificate at port 2281. Create the Secret of `zkstore init --kubernetes` first.
  # false: anybody connects at port 2181.
  enabled: true
  # Also accept a Secret that has only `ensemble-secret`, and then run without TLS.
  optional: false

# Without TLS, the chart makes the Secret with the servers' shared secret. If your tool renders the chart without the
# cluster, as Argo CD does, each rendering would make another. Then set this to false, and create it yourself.
createSecret: true

# Without TLS: what `zkstore digest super` prints. With TLS, the Secret has it.
superDigest: ""

# Further settings as variables, such as [{name: ZKSTORE_HISTORY_BYTES_MAX, value: 2G}].
env: []

rollout:
  # How long a pod that is to stop waits while the others could not go on without it; 0: not at all.
  waitSeconds: 3600

# Two servers on one node would fail with it, and lose the quorum. Use false only on a test cluster with fewer nodes.
separateNodes: true
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []

# Where the cluster assigns users, as OpenShift does, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# A CronJob that runs `zkstore backup --keep` into a volume of its own.
backup:
  # true or false. Without a value there are no backups, but an upgrade refuses to delete a CronJob that exists.
  enabled: null
  schedule: "0 * * * *"
  # A Secret with the key super.auth, such as that file of `zkstore init`.
  loginSecret: zkstore-super
  keep: 48
  storage:
    size: 10Gi
    className: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}

monitoring:
  # A PodMonitor and a PrometheusRule with the alerts. They need the Prometheus Operator.
  enabled: false
  # The labels by which your Prometheus selects them, such as {release: prometheus}.
  labels: {}
  # A ConfigMap with the dashboard, for Grafana's sidecar.
  dashboard: false
