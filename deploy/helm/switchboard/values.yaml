# Values of the chart. docs/operate/kubernetes.md has the procedures that use them.

image:
  repository: switchboard
  # Default: the `appVersion` of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Start of the names of all objects. Default: the release, with "-switchboard" unless it has that.
fullnameOverride: ""
clusterDomain: cluster.local
# Family of the first address of a pod: IPv4 or IPv6.
ipFamily: IPv4

# Secret with `cluster.secret`, `first.key` and `token.secret`. Without one, the first
# `helm install` makes it. Helm also makes `metrics.key` and `upstream.secret`, unless this Secret
# has them. `helm template` and the tools that use that require a Secret with all five.
existingSecret: ""

# On OpenShift, set the three ids to null.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532

# Store for the messages of message rules. The engine is `embedded`, a file on the volume of each
# node, unless `redisSecret` is set. `switchboard messages store` shows its state and room.
messageStore:
  # Secret with the URL of Redis or Valkey, and the key of the URL in that Secret.
  redisSecret: ""
  redisSecretKey: url
  # Limit of the embedded store, at most a third of `nodes.storage.size`. Default: 1GiB.
  maxSize: ""

nodes:
  # 1, 3, 5 or 7.
  replicas: 3
  # Confirmation for fewer replicas: `members remove` has removed the nodes from this ordinal on.
  removedFrom: 0
  # Folder of the data on each volume. A restore fills a new one.
  dataDir: directory
  # Runs no node, for a restore. Volumes and gateways stay.
  stopped: false
  # Command of `switchboard` that runs once on the volume of a stopped node, such as
  # "check --data-dir /data/directory". `force-new-cluster` reads `dataDir` by itself.
  job:
    node: 0
    command: ""
  # A change in a running installation takes the steps in docs/operate/kubernetes.md.
  storage:
    size: 10Gi
    # Default: the default class of the cluster.
    className: ""
  # Scheduled backups, on a second volume of each node.
  backups:
    enabled: false
    every: 1h
    keep: 24
    storage:
      size: 10Gi
      className: ""
  # Pause between the nodes of an upgrade. Caches of DNS may keep a former address for 30 s. For up
  # to 60 s of the pause, a new pod works but is not ready. The rest needs Kubernetes 1.34.
  minReadySeconds: 30
  # With OnDelete, a node gets an upgrade only when you delete its pod.
  updateStrategy: RollingUpdate
  # Lets the API server hold back the restarts of an upgrade while another node is not ready. Set it
  # with `helm template` and Argo CD. It needs the right to make ValidatingAdmissionPolicies.
  admissionPolicy: false
  # Secret with `tls.crt`, `tls.key` and `ca.crt` for the API. The certificate is for
  # *.NAME-nodes.NAMESPACE.svc.cluster.local.
  tlsSecret: ""
  # Further settings, named as in a configuration file: {audit_keep: 90days}.
  settings: {}
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 1Gi}
  # Topology spread constraints, without their `labelSelector`. With DoNotSchedule, the loss of a
  # machine never takes two nodes, but a cluster with too few machines leaves nodes pending.
  spreading:
    - {topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
    - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
  # As in a pod or its container.
  env: []
  volumes: []
  volumeMounts: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  affinity: {}
  tolerations: []
  priorityClassName: ""
  serviceAccountName: ""

gateways:
  # Ignored with autoscaling.
  replicas: 2
  # URL at which clients connect, and to which a draining gateway sends them. Default: that of the
  # ingress, or else that of the Service, which only clients inside the cluster reach.
  url: ""
  # Verify tokens of clients with `token.secret`. Turn it off for a public key, a key set or an
  # authorization service in `settings`.
  tokenSecret: true
  # Time for load balancers to drop a pod that ends, before its drain begins.
  stopDelaySeconds: 5
  # Deadline for the clients of a pod that ends to move to other gateways.
  drainSeconds: 30
  # Time for load balancers to find a new pod, before an upgrade ends an old one.
  minReadySeconds: 10
  # Secret with `tls.crt` and `tls.key` for clients and the API. Not for an ingress that ends TLS.
  tlsSecret: ""
  # Further settings, named as in a configuration file: {trusted_proxies: [10.0.0.0/8]}.
  settings: {}
  # Service for clients.
  service:
    type: ClusterIP
    port: 8000
    annotations: {}
    # Local keeps the addresses of clients. Ignored with the type ClusterIP.
    externalTrafficPolicy: ""
  # The upgrade that turns autoscaling on drains all gateways but one, until the autoscaler acts.
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 10
    # Percent of the requested CPU.
    cpuUtilization: 70
    # Further metrics, as in a HorizontalPodAutoscaler.
    metrics: []
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  spreading:
    - {topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
    - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
  env: []
  volumes: []
  volumeMounts: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  affinity: {}
  tolerations: []
  priorityClassName: ""
  serviceAccountName: ""

# Ingress for clients. The API stays inside the cluster.
ingress:
  enabled: false
  host: ""
  className: ""
  annotations: {}
  # Secret with the certificate of the host.
  tlsSecret: ""

# Peer ports admit only the pods of this release, and the port for clients everybody.
networkPolicy:
  enabled: true
  # Peers that reach the APIs: your services, your own servers and Prometheus. Default: all pods.
  apiFrom:
    - namespaceSelector: {}

monitoring:
  # For the Prometheus Operator.
  podMonitor:
    enabled: false
    labels: {}
    interval: 15s
    # For pods with a `tlsSecret`. Prometheus connects to addresses, which no certificate names.
    tlsConfig:
      insecureSkipVerify: true
  prometheusRule:
    enabled: false
    labels: {}
  # ConfigMap for the sidecar of Grafana.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
