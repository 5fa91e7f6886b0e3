# The image of the Dockerfile, in a registry that the cluster can read. Required.
image: ""
imagePullSecrets: []
clusterDomain: cluster.local

# Let cert-manager make the cluster's certificate authority, in place of the chart's job. Fixed at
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
  # More settings of docs/settings.md, such as {log_level: debug}.
  settings: {}
  # More names for the servers' certificates.
  hosts: []
  # The content of oidc_file, for `muster login`.
  oidc: {}
  # More fields of the pods' spec, such as nodeSelector and tolerations.
  pod: {}

# Groups by id, each with what differs from groupDefaults. `default: null` removes this one.
groups:
  default:
    ingressClass: muster

groupDefaults:
  # The name of the group's IngressClass and GatewayClass. Without one the group has no controller,
  # and you write it with `muster apply`. A group cannot change from one to the other.
  ingressClass: ""
  kind: Deployment # or DaemonSet
  replicas: 2
  image: envoyproxy/envoy
  imageTag: v1.40.0
  # The group's feature level (docs/upgrade.md). Raise it in a second `helm upgrade`, after all pods run
  # the new image. With 0, an existing group keeps its level and a new one gets the default.
  level: 0
  # Envoy's worker threads.
  concurrency: 2
  resources:
    requests: {cpu: 250m, memory: 256Mi}
  pod: {}
  service:
    type: LoadBalancer
    annotations: {}
    externalTrafficPolicy: Local # keeps the clients' addresses

controller:
  replicas: 2
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  pod: {}
