# The image built from the Dockerfile, in a registry that the cluster can pull from. Required.
image: ""
imagePullSecrets: []
clusterDomain: cluster.local

# Let cert-manager create the cluster's CA instead of the chart's job. Cannot be changed after
# installation.
certManager:
  enabled: false
  # The issuer that signs it, such as {kind: ClusterIssuer, name: root}. Default: self-signed.
  issuerRef: {}

server:
  replicas: 3
  storage: 8Gi
  storageClassName: ""
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  # Additional server settings from docs/reference/settings.md, such as {log_level: debug}.
  settings: {}
  # Additional names (SANs) for the servers' certificates.
  hosts: []
  # The content of oidc_file, for `muster login`.
  oidc: {}
  # Additional pod spec fields, such as nodeSelector and tolerations.
  pod: {}
  podAnnotations: {}
  podLabels: {}

# Groups by id, each with its overrides of groupDefaults. `default: null` removes this one.
groups:
  default:
    ingressClass: muster

groupDefaults:
  # The name of the group's IngressClass and GatewayClass. Without one the group has no controller,
  # and you configure it with `muster apply`. A group cannot switch between the two modes.
  ingressClass: ""
  # Also serve Ingresses that name no class.
  defaultIngressClass: false
  # Whether to create the GatewayClass: true, false, or auto if the cluster has its CRD.
  gatewayClass: auto
  # The TLS Secret for hosts that have no certificate, as NAMESPACE/NAME, or NAME in the release's namespace.
  defaultCertificate: ""
  # The proxies in front of the data planes (docs/traffic/load-balancer.md).
  trustedProxies:
    addresses: [] # IP addresses and CIDR ranges
    hops: 0 # how many proxies a request passes through; 0 means 1
    header: "" # instead of hops, a header with only the client's address, such as X-Real-IP
  # Require a PROXY protocol header on every connection. Only the addresses of trustedProxies may then connect.
  proxyProtocol: false
  # Forward %2F and // in paths as they were sent, as GitLab and S3 need. With false each becomes one slash (docs/reference/paths.md).
  keepEscapedSlashes: true

  # gateway, which is `muster gateway` from the release's image, or envoy, run by an agent. A change is a rolling update.
  # Empty is gateway, except in a group that already runs Envoys or has its own image or imageTag. Set it if you use
  # Argo CD or `helm template`, which cannot see what runs.
  dataPlane: ""
  kind: Deployment # or DaemonSet
  replicas: 2
  # A HorizontalPodAutoscaler, instead of replicas.
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 10
    targetCPUUtilizationPercentage: 80
    metrics: [] # instead of the CPU target
    behavior: {}
  # Envoy's image. A group with gateways must not have its own; an empty one counts as none.
  image: envoyproxy/envoy
  imageTag: v1.40.2
  # Envoy's worker threads, or the gateway's GOMAXPROCS.
  concurrency: 2
  # How long a terminating pod serves as before, while load balancers stop sending connections to it.
  preStopSeconds: 15
  # How long open requests may continue in a terminating pod, or after a change of their listener.
  drainSeconds: 60
  # How long a series of request metrics is kept without a request, and how many counters and histograms
  # (docs/reference/limits.md). With 0, an hour and 50,000.
  metricsIdleSeconds: 0
  metricsMaxSeries: 0
  # The megabytes of memory at which a data plane refuses requests (0 is no limit), and its client connections
  # (docs/on-call/overload.md). With auto they follow resources.limits.memory and the limit on open files.
  maxHeapMB: auto
  maxConnections: auto
  # Service registries (docs/reference/registries.md#with-helm), for a group without an ingressClass. Restart the pods after a change.
  registries:
    secret: "" # a Secret with the key registries.yaml, and the files that it names, such as its token_file
    variablesSecret: "" # a Secret whose keys are the file's environment variables
  # Without limits.memory, auto is 2,048 MB for Envoy, and 75% of the node's memory for a gateway.
  resources:
    requests: {cpu: 250m, memory: 256Mi}
  # The ports in the pod or, with the host network, on the node. The Service always has 80 and 443.
  ports: {http: 80, https: 443, metrics: 9902}
  # Ports of the node that lead to the pod, such as {http: 80, https: 443}.
  hostPorts: {}
  # Additional pod spec fields, such as nodeSelector, tolerations and `hostNetwork: true`.
  pod: {}
  podAnnotations: {}
  podLabels: {}
  service:
    type: LoadBalancer
    annotations: {}
    labels: {}
    externalTrafficPolicy: Local # preserves client IP addresses
    loadBalancerSourceRanges: []
    loadBalancerIP: ""
    loadBalancerClass: ""
    # Fixed node ports, such as {http: 30080, https: 30443}.
    nodePorts: {}
    # Further TCP ports, for the stream rules of ApisixRoutes. They must be outside 10000 to 29999.
    streamPorts: []
    ipFamilyPolicy: ""

controller:
  replicas: 2
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  pod: {}
  podAnnotations: {}
  podLabels: {}

# The setup job. It uses the controller's resources and pod.
setup:
  # How often it checks the release. A server that has lost its volume waits for the next run.
  schedule: "*/5 * * * *"
  podAnnotations: {}
  podLabels: {}

metrics:
  # Add prometheus.io annotations to the data plane and controller pods.
  annotations: false
  # PodMonitors of the Prometheus Operator, for Envoys, agents, gateways, controllers and servers.
  podMonitor:
    enabled: false
    labels: {}
    interval: "" # default: that of Prometheus

# NetworkPolicies that close the metrics ports to all but metricsFrom, and the Raft port to all but servers.
networkPolicy:
  enabled: false
  # Peers, such as [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}].
  metricsFrom: []
